//! The service process. Its stdin is a socket, on which each byte is a request or ends a turn.
//!
//! After a turn it writes one line: its CPU time, then the acquire time of each request that
//! succeeded, all in nanoseconds.

use std::{
    fmt::Write,
    io::stdin,
    os::fd::AsFd,
    sync::{Arc, Once},
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, BufReader},
    net::UnixStream,
    runtime::Builder,
    sync::mpsc,
};

use crate::{
    Result,
    contender::{Client, Contender},
    support::usage::process_cpu,
};

pub const REQUEST: u8 = b'r';
pub const END_OF_TURN: u8 = b'e';
const HOLD: Duration = Duration::from_millis(2);

pub fn run(contender: Contender, urls: &[String]) -> Result<()> {
    let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let client = runtime.block_on(contender.connect(urls))?;
    // A worker reads the requests, so that they do not pass through the main thread.
    runtime.block_on(runtime.spawn(serve(contender, Arc::new(client))))?
}

async fn serve(contender: Contender, client: Arc<Client>) -> Result<()> {
    let socket = std::os::unix::net::UnixStream::from(stdin().as_fd().try_clone_to_owned()?);
    socket.set_nonblocking(true)?;
    let mut socket = BufReader::new(UnixStream::from_std(socket)?);
    let (id, mut count, first_error) = (std::process::id(), 0_u64, Once::new());
    loop {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let mut byte = socket.read_u8().await?;
        let before = process_cpu();
        while byte == REQUEST {
            count += 1;
            let (client, sender) = (client.clone(), sender.clone());
            let name = format!("orders/{id}/{count}");
            let work = async { tokio::time::sleep(HOLD).await };
            tokio::spawn(async move { sender.send(client.handle(&name, work).await) });
            byte = socket.read_u8().await?;
        }
        drop(sender);
        let mut results = Vec::new();
        while let Some(result) = receiver.recv().await {
            results.push(result);
        }
        let mut line = (process_cpu() - before).as_nanos().to_string();
        for result in results {
            match result {
                Ok(time) => write!(line, " {}", time.as_nanos())?,
                Err(error) => first_error.call_once(|| eprintln!("{}: {error}", contender.name())),
            }
        }
        line.push('\n');
        socket.write_all(line.as_bytes()).await?;
    }
}
