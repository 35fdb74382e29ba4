
use super::node::NodeStatus;
use crate::{
    config::{Builder, Config, NodeConfig},
    driver::inspect::{Answer, inspect},
    error::{ConfigError, RESOURCE_LEN_MAX},
};

impl Builder {
    /// Returns the state of `resource` on every node, in the configured order.
    ///
    /// This is a read-only diagnostic. The nodes are read at slightly different times, and the
    /// result may be out of date when you receive it. To act on a resource, lock it.
    ///
    /// Each call opens its own connections. It uses only these settings: the nodes, their
    /// credentials, TLS, the key prefix, the client name and the connect timeout.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if the configuration is invalid, or if `resource` is empty or
    /// longer than 4 KiB. A node that cannot be queried is not an error; its state is
    /// [`KeyState::Unknown`].
    ///
    /// # Blocking
    ///
    /// Blocks until every node has replied, for at most the [connect
    /// timeout](Self::connect_timeout). A password or certificate file that cannot be read adds up
    /// to half a second. A file read or DNS lookup that takes longer is left to finish on its own
    /// thread.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use quorlock::{Builder, KeyState, LocalLocker};
    ///
    /// let locker = LocalLocker::connect(&urls)?;
    /// let guard = locker.lock("orders/42").try_acquire()?;
    ///
    /// let holders = Builder::new().nodes(&urls).status("orders/42")?;
    /// let ours = |state: &KeyState| match state {
    ///     KeyState::Held { token, .. } => **token == *guard.token().as_str(),
    ///     _ => false,
    /// };
    /// assert!(holders.iter().filter(|node| ours(node.state())).count() >= 2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias("inspect", "is_locked"))]
    pub fn status(self, resource: impl AsRef<[u8]>) -> Result<Vec<NodeStatus>, ConfigError> {
        let config = self.parse()?;
        let resource = parse_resource(resource.as_ref())?;
        let key = [&config.key_prefix, resource].concat().into();
        Ok(statuses(&config, vec![key]).pop().unwrap_or_default())
    }
}

/// Reads `keys` from all nodes. Returns one list per key, with the nodes in the configured order.
pub(super) fn statuses(config: &Config, keys: Vec<Box<[u8]>>) -> Vec<Vec<NodeStatus>> {
    let count = keys.len();
    let answers = inspect(config, keys);
    let status = |key: usize| {
        let of_node = |(node, answers): (&NodeConfig, &Vec<Answer>)| {
            let Answer { state, unfit, master } = answers[key].clone();
            NodeStatus { name: node.name().into(), master, state, unfit, tells: None }
        };
        config.nodes.iter().zip(&answers).map(of_node).collect()
    };
    (0..count).map(status).collect()
}

pub(super) fn parse_resource(resource: &[u8]) -> Result<&[u8], ConfigError> {
    let reason = match resource.len() {
        0 => "empty".into(),
        1..=RESOURCE_LEN_MAX => return Ok(resource),
        len => format!("{len} bytes long (at most {RESOURCE_LEN_MAX})"),
    };
    Err(ConfigError::setting("resource", reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_is_checked_before_any_node_is_asked() {
        let builder = Builder::new().node("redis://192.0.2.1");
        let error = builder.clone().status("").unwrap_err();
        assert_eq!(error.to_string(), "resource: empty");
        let error = builder.status([0; RESOURCE_LEN_MAX + 1]).unwrap_err();
        assert_eq!(error.to_string(), "resource: 4097 bytes long (at most 4096)");
    }
}
