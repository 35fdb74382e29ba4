//! Starts the servers of a scene, and the proxies in front of them.

use super::scene::{Scene, Setup};
use crate::{
    deployment::{Blueprint, Deployment},
    on_all,
    overlaps::{
        act::Address,
        route::Route,
        stage::{await_grant, evicting, host_and_server},
    },
};

pub(super) struct Stage {
    pub(super) servers: Deployment,
    /// The holders' proxies, if the scene has any.
    pub(super) holder_route: Option<Route>,
    rival_route: Option<Route>,
}

const UNTRACKED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/overlaps/sized/untracked.conf");
/// Writes 350 keys. With a delay of 10 ms for each, they stand for a large data set. They are large
/// enough that the loading server answers its clients after each.
const FILL: &str = "for i = 1, 350 do redis.call('SET', 'data:' .. i, string.rep('x', 1024)) end";

impl Stage {
    /// Starts the servers, and waits until they grant locks.
    pub(super) fn start(scene: Scene) -> Self {
        let (host, server) = host_and_server(Address::Loopback);
        let master = server.clone();
        let master = match scene.setup {
            Setup::Plain | Setup::Proxied => master,
            Setup::Untracked => master.config("include", UNTRACKED),
            Setup::SlowLoading => master
                .config("key-load-delay", "10000")
                .config("rdbcompression", "no")
                .config("loading-process-events-interval-bytes", "1024"),
            // The server's own statistics would displace more locks than the event does.
            Setup::Evicting => evicting(master, "volatile-lru")
                .config("latency-tracking", "no")
                .config("slowlog-log-slower-than", "-1"),
        };
        let blueprint =
            Blueprint { nodes: scene.nodes, host, master, sentinel: server, has_replica: false };
        let servers = Deployment::start(blueprint);
        let route = || (scene.setup == Setup::Proxied).then(|| Route::start(&servers, host));
        let stage = Self { holder_route: route(), rival_route: route(), servers };
        await_grant(stage.holder_urls());
        if scene.setup == Setup::SlowLoading {
            on_all(&stage.servers.masters, &["EVAL", FILL, "0"]);
            on_all(&stage.servers.masters, &["SAVE"]);
        }
        stage
    }

    pub(super) fn holder_urls(&self) -> &[String] {
        self.urls(self.holder_route.as_ref())
    }

    pub(super) fn rival_urls(&self) -> &[String] {
        self.urls(self.rival_route.as_ref())
    }

    fn urls<'a>(&'a self, route: Option<&'a Route>) -> &'a [String] {
        if let Some(route) = route { &route.urls } else { &self.servers.urls }
    }
}
