//! A session-level advisory lock of PostgreSQL. Acquire and release take one round trip each.

use std::net::SocketAddr;

use postgres::{Client, Config, NoTls, config::Host};

use super::{Lock, Release, TIMEOUT};
use crate::Result;

pub struct Postgres(Client);

impl Postgres {
    /// Returns the server's address from a connection string.
    pub fn address(connection_string: &str) -> Result<SocketAddr> {
        let config: Config = connection_string.parse()?;
        match (config.get_hosts(), config.get_ports()) {
            ([Host::Tcp(host)], [port]) => Ok(SocketAddr::new(host.parse()?, *port)),
            _ => Err("the connection string must have one IP address and one port".into()),
        }
    }

    /// Connects to `relay` with the credentials in `connection_string`.
    pub fn connect(connection_string: &str, relay: SocketAddr) -> Result<Self> {
        let server: Config = connection_string.parse()?;
        let client = Config::new()
            .hostaddr(relay.ip())
            .port(relay.port())
            .user(server.get_user().unwrap_or_default())
            .password(server.get_password().unwrap_or_default())
            .dbname(server.get_dbname().unwrap_or_default())
            .options(&format!("-c lock_timeout={}", TIMEOUT.as_millis()))
            .connect(NoTls)?;
        Ok(Self(client))
    }
}

impl Lock for Postgres {
    fn acquire(&mut self, key: usize) -> Result<Release<'_>> {
        self.0.batch_execute(&format!("SELECT pg_advisory_lock({key})"))?;
        let unlock = format!("SELECT pg_advisory_unlock({key})");
        Ok(Box::new(move || Ok(self.0.batch_execute(&unlock)?)))
    }
}
