//! The response of `GET /v1/cluster`: the library's [`ClusterStatus`], which is exhaustive, and further fields.

use std::collections::BTreeMap;

use quorate_engine::admin::{ClusterStatus, Durability};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The cluster status, as the admin API sends it.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(try_from = "Value")]
#[non_exhaustive]
pub struct StatusResponse {
    /// The fields that the library has too.
    #[serde(flatten)]
    pub status: ClusterStatus,
    /// The `leader-priority` of each member that has one above 0, by id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub leader_priorities: BTreeMap<u64, u64>,
    /// The durability of acknowledged writes. `None` from an older version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub durability: Option<Durability>,
    /// The number in the responding node's `voters-file`, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub voters_wanted: Option<u64>,
}

impl From<ClusterStatus> for StatusResponse {
    fn from(status: ClusterStatus) -> StatusResponse {
        StatusResponse { status, leader_priorities: BTreeMap::new(), durability: None, voters_wanted: None }
    }
}

/// serde cannot read the integer keys of a flattened struct directly.
impl TryFrom<Value> for StatusResponse {
    type Error = serde_json::Error;

    fn try_from(json: Value) -> Result<StatusResponse, serde_json::Error> {
        let priorities = Option::<BTreeMap<u64, u64>>::deserialize(&json["leader_priorities"])?;
        Ok(StatusResponse {
            status: ClusterStatus::deserialize(&json)?,
            leader_priorities: priorities.unwrap_or_default(),
            durability: Option::<Durability>::deserialize(&json["durability"])?,
            voters_wanted: Option::<u64>::deserialize(&json["voters_wanted"])?,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_status_is_read_with_and_without_the_further_fields() {
        let mut sent = json!({
            "cluster": "abcd", "answered_by": 1, "term": 2, "leader": 1, "committed": 12, "quorum": true,
            "joint": false, "feature_level": 5, "failures_tolerated": 0,
            "nodes": { "1": {
                "id": 1, "number": 1, "role": "leader", "voter": true, "alive": false, "report": null,
                "trouble": "", "clock_ahead_ms": null,
                "addresses": { "peer": "", "resp": "", "admin": "", "sentinel": "" }
            } }
        });
        let round_trip = |sent: &Value| {
            let read: StatusResponse = serde_json::from_str(&sent.to_string()).expect("a status");
            serde_json::to_value(read).expect("JSON")
        };
        assert_eq!(round_trip(&sent), sent);
        sent["leader_priorities"] = json!({ "1": 100 });
        sent["durability"] = json!({
            "acknowledge": "memory", "in_doubt": true, "memory_commits": 4, "loss": { "after_ms": 5, "reported_ms": 6 }
        });
        assert_eq!(round_trip(&sent), sent);
    }
}
