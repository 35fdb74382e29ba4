//! The lock service of etcd, with one lease per worker.
//!
//! The client uses etcd's JSON gateway over a kept-alive HTTP connection, because the gRPC client
//! needs `protoc` to build. An acquire and a release take one round trip each, as with gRPC, but the
//! gateway adds some processing time in the server.

use std::net::SocketAddr;

use serde_json::{Value, json};
use ureq::Agent;

use super::{Lock, Release, TIMEOUT};
use crate::Result;

/// A lease TTL that outlasts any run, so that the lease needs no renewal.
const LEASE_SECONDS: u32 = 86_400;

pub struct Etcd {
    agent: Agent,
    address: SocketAddr,
    lease: Value,
}

impl Etcd {
    pub fn connect(address: SocketAddr) -> Result<Self> {
        let config = Agent::config_builder().proxy(None).timeout_recv_response(Some(TIMEOUT));
        let mut etcd = Self { agent: config.build().into(), address, lease: Value::Null };
        etcd.lease = etcd.post("lease/grant", &json!({ "TTL": LEASE_SECONDS }))?["ID"].take();
        Ok(etcd)
    }

    fn post(&self, path: &str, body: &Value) -> Result<Value> {
        let request = self.agent.post(format!("http://{}/v3/{path}", self.address));
        Ok(serde_json::from_slice(&request.send(body.to_string())?.body_mut().read_to_vec()?)?)
    }
}

impl Lock for Etcd {
    fn acquire(&mut self, key: usize) -> Result<Release<'_>> {
        // The gateway requires Base64, and any eight digits are valid Base64.
        let name = format!("{key:08}");
        let reply = self.post("lock/lock", &json!({ "name": name, "lease": self.lease }))?;
        Ok(Box::new(move || self.post("lock/unlock", &json!({ "key": reply["key"] })).map(drop)))
    }
}
