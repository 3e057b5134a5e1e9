//! What nodes exchange about their current load. Release 0.3.0 has no archive, and also exchanges its last hour here.

use super::{
    history,
    series::{Points, Resolution},
};
use rollcall_contracts::Load;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Default)]
#[serde(default)]
pub(super) struct ReportRequest {
    /// Requests the points after this time; `None` requests no history.
    pub(super) since_ms: Option<u64>,
    /// If both nodes have an archive, the report has no points.
    pub(super) has_archive: bool,
}

#[derive(Serialize, Deserialize, Default)]
#[serde(default)]
pub(super) struct Report {
    pub(super) current: Load,
    /// The time of the node's newest point, if its history was requested.
    pub(super) latest_ms: Option<u64>,
    pub(super) points: Vec<(u64, Load)>,
}

impl Report {
    /// Adds the reported points that belong to the resolution.
    pub(super) fn add_to(&self, points: &mut Points, node: &str, resolution: Resolution) {
        for (at_ms, load) in self.points.iter().filter(|(at_ms, _)| resolution.floor(*at_ms) == *at_ms) {
            points.entry(*at_ms).or_default().insert(node.to_owned(), history::values(load));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::statistics::series::LOAD;

    #[test]
    fn the_points_of_another_release_join_the_history() {
        let text =
            r#"{"current":{"online":3,"new":1},"points":[[5000,{"online":1}],[120000,{"online":2}]],"new":true}"#;
        let report = serde_json::from_str::<Report>(text).unwrap();
        let mut points = Points::new();
        report.add_to(&mut points, "n1", LOAD[1]);
        assert_eq!((report.current.online, points.len(), history::sum(&points[&120_000]).online), (3, 1, 2));
    }
}
