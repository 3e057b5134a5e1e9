//! The limit that `cluster.keep_way_back` puts on the stored format.

use rollcall_config::Config;

/// The format of release 0.1.0.
const FIRST_RELEASE_FORMAT: u8 = 3;

/// Returns the newest format that this node agrees to. The Raft groups raise it to the format that the cluster has
/// already adopted, which is that of the release that it came from.
///
/// A cluster that this process bootstraps has no release to roll back to.
pub(crate) fn format_version_max(config: &Config, is_bootstrapping: bool) -> u8 {
    let is_new = is_bootstrapping && !config.cluster.simulate_upgrade;
    if config.cluster.keep_way_back && !is_new { FIRST_RELEASE_FORMAT } else { u8::MAX }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keep_way_back_limits_only_an_existing_cluster() {
        let mut config = Config::default();
        assert_eq!(format_version_max(&config, false), u8::MAX);
        config.cluster.keep_way_back = true;
        assert_eq!(format_version_max(&config, false), FIRST_RELEASE_FORMAT);
        assert_eq!(format_version_max(&config, true), u8::MAX);
    }
}
