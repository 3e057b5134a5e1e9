//! The limit that `cluster.keep_way_back` puts on the stored format.

use rollcall_config::Config;
use rollcall_operations::errors::StartError;
use rollcall_storage::DataDirectory;
use rollcall_types::formats::MIN_SERVING_FORMAT;

/// Returns the newest format that this node agrees to. The Raft groups raise it to the format that the cluster has
/// already adopted, which is that of the release that it came from.
///
/// A cluster never rolls back beyond the release that bootstrapped it, so its `initial_format` is always allowed.
pub(crate) fn format_version_max(config: &Config, initial_format: Option<u8>) -> u8 {
    if config.cluster.keep_way_back { initial_format.unwrap_or_default() } else { u8::MAX }
}

/// Fails if opening the store would convert data that must stay usable for its former release.
pub(crate) fn check_conversion(config: &Config, directory: &DataDirectory) -> Result<(), StartError> {
    let is_held_back = format_version_max(config, directory.initial_format()?) < MIN_SERVING_FORMAT;

    if is_held_back && directory.needs_conversion() { Err(StartError::FormatHeldBack) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keep_way_back_allows_the_initial_format_of_the_cluster() {
        let mut config = Config::default();
        assert_eq!(format_version_max(&config, None), u8::MAX);
        config.cluster.keep_way_back = true;
        assert_eq!(format_version_max(&config, None), 0);
        assert_eq!(format_version_max(&config, Some(8)), 8);
    }
}
