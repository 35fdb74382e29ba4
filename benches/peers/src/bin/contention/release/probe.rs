//! A child process that runs one build of `uncontended.rs`, which describes the requests.

use std::{
    io::{BufRead, BufReader, Lines, Write},
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
};

use crate::Result;

/// A handle that ends the process when it is dropped.
pub struct Probe {
    child: Child,
    requests: ChildStdin,
    responses: Lines<BufReader<ChildStdout>>,
}

impl Probe {
    /// Starts `program` from the directory of the current executable.
    pub fn start(program: &str, urls: &[String]) -> Result<Self> {
        let path = std::env::current_exe()?.with_file_name(program);
        let child =
            Command::new(&path).args(urls).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = child.map_err(|error| format!("{}: {error}", path.display()))?;
        let requests = child.stdin.take().expect("stdin is piped");
        let responses = BufReader::new(child.stdout.take().expect("stdout is piped")).lines();
        Ok(Self { child, requests, responses })
    }

    pub fn ask(&mut self, request: &str) -> Result<f64> {
        self.requests.write_all(format!("{request}\n").as_bytes())?;
        let response = self.responses.next().ok_or_else(|| format!("'{request}' failed"))?;
        Ok(response?.parse()?)
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
