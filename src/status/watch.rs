//! A resource that is watched: what its nodes say, and whenever that changes.

use std::{
    mem,
    time::{Duration, Instant},
};

use super::{
    node::{NodeStatus, left},
    one::parse_resource,
};
use crate::{
    config::Builder,
    driver::inspect::follow::{Seen, Sight, follow},
    error::ConfigError,
    types::key_state::KeyState,
};

/// A resource that is watched. Made by [`Builder::watch`].
///
/// It has a thread for each node. After a drop that ends with the next look, which is after
/// [`recheck`](Builder::recheck) at the latest.
#[derive(Debug)]
pub struct Watch {
    nodes: Vec<NodeStatus>,
    sight: Sight,
}

impl Builder {
    /// Watches a resource: who holds it, for how long yet, and whenever that changes, as the nodes tell it.
    ///
    /// For people and scripts, and for those who want to know who leads: it changes nothing. A node is asked only when it
    /// tells of a change, when the lock's time is over, and once in a while ([`recheck`](Self::recheck)); one that
    /// [does not tell](NodeStatus::tells) once a second. Each node is connected to for as long as the watch is there.
    /// Where a lock goes from one caller of a [`Locker`](crate::Locker) to the next, no node hears of it.
    ///
    /// # Errors
    ///
    /// As [`status`](Self::status).
    ///
    /// # Blocking
    ///
    /// As [`status`](Self::status).
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use std::time::Duration;
    /// use quorlock::{Builder, NodeStatus};
    ///
    /// let locker = Builder::new().nodes(&urls).connect_local()?;
    /// let guard = locker.lock("leader").try_acquire()?;
    /// let mut watch = Builder::new().nodes(&urls).watch("leader")?;
    /// assert!(NodeStatus::holder(watch.nodes()).is_some());
    ///
    /// guard.release()?;
    /// while NodeStatus::holder(watch.nodes()).is_some() {
    ///     watch.changed(Duration::from_secs(60));
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn watch(self, resource: impl AsRef<[u8]>) -> Result<Watch, ConfigError> {
        let config = self.parse()?;
        let key = [&config.key_prefix, parse_resource(resource.as_ref())?].concat();
        let (first, sight) = follow(&config, &key);
        let nodes = config.nodes.iter().zip(first).map(|(node, seen)| {
            let Seen { master, state, unfit, tells, .. } = seen;
            NodeStatus { name: node.name().into(), master, state, unfit, tells }
        });
        Ok(Watch { nodes: nodes.collect(), sight })
    }
}

impl Watch {
    /// What each node says, in the configured order.
    pub fn nodes(&self) -> &[NodeStatus] {
        &self.nodes
    }

    /// Waits until [`nodes`](Self::nodes) say something else, at most for so long. Says whether they do.
    ///
    /// That a lock was extended is something else; that time has passed is not. What several nodes say of one change
    /// comes together.
    ///
    /// # Blocking
    ///
    /// For so long, and a tenth of a second more.
    pub fn changed(&mut self, timeout: Duration) -> bool {
        let has_changed = self.hear(timeout, true);
        if has_changed {
            self.hear(TOGETHER, false);
        }
        has_changed
    }

    /// Takes in what is seen within this time, or up to the first news. Says whether there were any.
    fn hear(&mut self, time: Duration, ends_with_news: bool) -> bool {
        let started = Instant::now();
        loop {
            let left = time.saturating_sub(started.elapsed());
            let Ok(seen) = self.sight.1.recv_timeout(left) else { return false };
            if self.take(seen) && ends_with_news {
                return true;
            }
        }
    }

    /// Says whether it is news.
    fn take(&mut self, seen: Seen) -> bool {
        let Seen { node, master, state, unfit, tells, has_told } = seen;
        let node = &mut self.nodes[node];
        let is_news = is_other(&node.state, &state, has_told);
        *node = NodeStatus { name: mem::take(&mut node.name), master, state, unfit, tells };
        is_news
    }
}

/// Whether more has happened between the two than that time has passed.
fn is_other(before: &KeyState, now: &KeyState, has_told: bool) -> bool {
    let (had, has) = (before.holders(), now.holders());
    let is_longer = |(had, has)| left(has) > left(had);
    mem::discriminant(before) != mem::discriminant(now)
        || !had.iter().map(|holder| &holder.token).eq(has.iter().map(|holder| &holder.token))
        || had.iter().zip(&has).any(is_longer)
        // Who waits says so again and again, each time with another token.
        || !before.waiting().iter().map(|it| &it.label).eq(now.waiting().iter().map(|it| &it.label))
        // It was made to end sooner, which only who is told can see.
        || has_told && matches!(now, KeyState::Held { .. })
}

/// Longer than the nodes' answers lie apart, and than a node is left alone after a look.
const TOGETHER: Duration = Duration::from_millis(100);
