//! One resource, asked about on every node.

use super::node::NodeStatus;
use crate::{
    config::{Builder, Config, NodeConfig},
    driver::inspect::{Answer, inspect},
    error::{ConfigError, RESOURCE_LEN_MAX},
};

impl Builder {
    /// Asks every node, in the configured order, what it has for `resource`, and changes nothing.
    ///
    /// For diagnosis. What it says was true of each node at some moment, and of no two at the same: to act upon
    /// a resource, lock it. Each call makes its own connections; the only settings it uses are the nodes, how
    /// to log in to them, TLS, the key prefix, the client name and the connect timeout.
    ///
    /// # Errors
    ///
    /// The builder's own mistakes, and a resource that is empty or longer than 4 KiB. A node that cannot be
    /// asked is no error: its state is [`KeyState::Unknown`](crate::KeyState::Unknown).
    ///
    /// # Blocking
    ///
    /// Until every node has answered, at most for the [connect timeout](Self::connect_timeout), and half a
    /// second more where a file that it takes cannot be read. That, and a name that takes longer to look up, is left to a
    /// thread of its own.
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
    pub fn status(self, resource: impl AsRef<[u8]>) -> Result<Vec<NodeStatus>, ConfigError> {
        let config = self.parse()?;
        let resource = parse_resource(resource.as_ref())?;
        let key = [&config.key_prefix, resource].concat().into();
        Ok(statuses(&config, vec![key]).pop().unwrap_or_default())
    }
}

/// For each key what every node says of it, in the configured order.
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
