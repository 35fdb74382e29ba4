//! Results that depend on a feature. `make test-all` also runs these without it.

use quorlock::NodeConfig;

#[test]
fn tls_url_needs_the_tls_feature() {
    for url in ["rediss://a", "redis://a?ssl=true"] {
        assert_eq!(url.parse::<NodeConfig>().is_ok(), cfg!(feature = "tls"), "{url}");
    }
}
