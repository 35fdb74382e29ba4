//! Another client of the server, which uses it as a cache.

use std::{
    io::{self, BufRead, BufReader, Write},
    net::TcpStream,
    sync::mpsc::{Receiver, channel},
    thread,
    time::{Duration, Instant},
};

use quorlock::testing::Server;

use crate::{
    Result,
    support::samples::{Samples, Sorted},
};

/// The pause between two reads, which keeps the neighbour's own load negligible.
const PAUSE: Duration = Duration::from_millis(10);

/// A thread that times one `GET` after another, until this value is dropped.
pub struct Neighbour(Receiver<io::Result<Duration>>);

impl Neighbour {
    pub fn start(server: &Server) -> Result<Self> {
        let mut connection = BufReader::new(TcpStream::connect(("127.0.0.1", server.port()))?);
        let (sender, receiver) = channel();
        thread::spawn(move || {
            while sender.send(time_read(&mut connection)).is_ok() {
                thread::sleep(PAUSE);
            }
        });
        Ok(Self(receiver))
    }

    /// Returns the times of the reads since the previous call. Waits for one if there is none.
    pub fn take_times(&self) -> Result<Sorted> {
        let mut samples = Samples::default();
        samples.add(self.0.recv()??);
        for time in self.0.try_iter() {
            samples.add(time?);
        }
        Ok(samples.sorted())
    }
}

/// Reads an absent key. In a cluster, the reply may be a redirection, which is delayed alike.
fn time_read(connection: &mut BufReader<TcpStream>) -> io::Result<Duration> {
    let started = Instant::now();
    connection.get_mut().write_all(b"GET cached\r\n")?;
    match connection.read_line(&mut String::new())? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(started.elapsed()),
    }
}
