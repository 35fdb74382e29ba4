//! The ideal queue: one baton in a list for each place of a lock.
//!
//! A request waits with `BLPOP`, and releases with `RPUSH`. The server ends the wait at its
//! timeout, so no request is cancelled. A baton has no expiry and no fault tolerance.

use std::{cell::RefCell, future::Future, io};

use quorlock::testing::Server;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};

use super::{Contender, Outcome, Request, load::Load};
use crate::{Result, holders::Place};

type Connection = BufReader<TcpStream>;

pub struct Ideal {
    port: u16,
    /// The unused connections. Each waiting request needs its own.
    idle: RefCell<Vec<Connection>>,
}

impl Ideal {
    pub async fn connect(load: Load, server: &Server) -> Result<Self> {
        for name in 0..load.names {
            for _ in 0..load.places() {
                server.command(&["RPUSH", &list(name), "baton"])?;
            }
        }
        let ideal = Self { port: server.port(), idle: RefCell::default() };
        for _ in 0..(load.rate * load.timeout.as_secs_f64()) as usize {
            let connection = ideal.open().await?;
            ideal.idle.borrow_mut().push(connection);
        }
        Ok(ideal)
    }

    async fn open(&self) -> io::Result<Connection> {
        let stream = TcpStream::connect(("127.0.0.1", self.port)).await?;
        stream.set_nodelay(true)?;
        let mut connection = BufReader::with_capacity(128, stream);
        // The reply shows that the server has accepted the connection.
        call(&mut connection, "PING").await?;
        Ok(connection)
    }

    async fn pass_baton(&self, request: Request, work: impl Future) -> io::Result<Outcome> {
        let idle = self.idle.borrow_mut().pop();
        let mut connection = if let Some(idle) = idle { idle } else { self.open().await? };
        let list = list(request.name);
        let pop = format!("BLPOP {list} {}", request.timeout.as_secs_f64());
        let mut outcome = Outcome::TimedOut;
        if call(&mut connection, &pop).await? == "*2\r\n" {
            // The list's name and the baton each take two lines.
            for _ in 0..4 {
                read_line(&mut connection).await?;
            }
            work.await;
            call(&mut connection, &format!("RPUSH {list} baton")).await?;
            outcome = Outcome::Served;
        }
        self.idle.borrow_mut().push(connection);
        Ok(outcome)
    }
}

impl Contender for Ideal {
    async fn use_lock<F: Future<Output = ()>>(
        &self,
        request: Request,
        work: impl FnOnce(Place) -> F,
    ) -> Outcome {
        let result = self.pass_baton(request, async { work(Place::Any).await }).await;
        result.unwrap_or_else(|error| Outcome::Failed(error.to_string()))
    }
}

fn list(name: usize) -> String {
    format!("batons-{name}")
}

/// Sends an inline command, and returns the first line of its reply.
async fn call(connection: &mut Connection, command: &str) -> io::Result<String> {
    connection.write_all(format!("{command}\r\n").as_bytes()).await?;
    read_line(connection).await
}

async fn read_line(connection: &mut Connection) -> io::Result<String> {
    let mut line = String::new();
    if connection.read_line(&mut line).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    if line.starts_with('-') { Err(io::Error::other(line)) } else { Ok(line) }
}
