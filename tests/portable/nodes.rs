//! Real servers for a test, on a system that may be unable to start them.

/// Three servers. On Windows, `scripts/windows.sh` names them in variables and all tests share them.
pub struct Nodes {
    pub urls: Vec<String>,
    #[cfg(unix)]
    _owned: (quorlock::testing::Servers, Option<test_support::authority::Authority>),
}

#[cfg(unix)]
impl Nodes {
    pub fn plain() -> Option<Self> {
        let servers = quorlock::testing::Servers::start(3).unwrap();
        Some(Self { urls: servers.tcp_urls(), _owned: (servers, None) })
    }

    pub fn with_tls() -> Option<Self> {
        let authority = test_support::authority::Authority::new();
        let servers = authority.servers(3);
        Some(Self { urls: authority.trusted_urls(&servers), _owned: (servers, Some(authority)) })
    }
}

#[cfg(windows)]
impl Nodes {
    pub fn plain() -> Option<Self> {
        Self::from_variable("PORTABLE_NODES")
    }

    pub fn with_tls() -> Option<Self> {
        Self::from_variable("PORTABLE_TLS_NODES")
    }

    fn from_variable(name: &str) -> Option<Self> {
        let Ok(urls) = std::env::var(name) else {
            println!("skipped: {name} names no servers");
            return None;
        };
        Some(Self { urls: urls.split_whitespace().map(Into::into).collect() })
    }
}
