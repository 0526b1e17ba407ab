//! The requests of the routes in [`super::routes`]. Their responses are the types of [`quorate_engine::admin`].

use std::fmt;
use std::marker::PhantomData;

use quorate_engine::admin::Addresses;
use serde::de::value::MapAccessDeserializer;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::{IntoParams, ToSchema};

/// Accepts only a JSON object. serde would also accept an array of the field values, which is undocumented.
pub(super) struct Object<T>(pub(super) T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Members(PhantomData)).map(Self)
    }
}

struct Members<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for Members<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, members: A) -> Result<T, A::Error> {
        T::deserialize(MapAccessDeserializer::new(members))
    }
}

/// A node to add as a learner.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddNode {
    /// The node number. Defaults to the next free number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub number: Option<u32>,
    /// The node's addresses. `peer` is required.
    #[schema(value_type = NewAddresses)]
    #[serde(deserialize_with = "new_addresses")]
    pub addresses: Addresses,
}

/// A node's addresses, each as `host:port`. Unknown members are ignored.
#[derive(Debug, Clone, Default, Deserialize, ToSchema)]
#[serde(default)]
pub(super) struct NewAddresses {
    /// The address for other nodes.
    peer: String,
    /// The address announced to Redis clients.
    resp: String,
    /// The address of the admin API.
    admin: String,
    /// The address of the Sentinel port.
    sentinel: String,
}

impl From<NewAddresses> for Addresses {
    fn from(NewAddresses { peer, resp, admin, sentinel }: NewAddresses) -> Self {
        Self { peer, resp, admin, sentinel }
    }
}

fn new_addresses<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Addresses, D::Error> {
    Object::<NewAddresses>::deserialize(deserializer).map(|Object(addresses)| addresses.into())
}

/// The nodes to change together.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Nodes {
    /// The node ids.
    pub nodes: Vec<u64>,
    /// Apply the change even if it is unsafe.
    #[serde(default)]
    pub force: bool,
}

/// The replacement for a node.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Replacement {
    /// The id of the learner that replaces the node.
    pub new: u64,
    /// Replace the node even if the learner lags.
    #[serde(default)]
    pub force: bool,
}

/// The target of a leadership transfer.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Transfer {
    /// The id of the new leader. Defaults to the most up-to-date voter among those with the highest
    /// `leader-priority`.
    #[serde(default)]
    pub to: Option<u64>,
}

/// Where to take a snapshot.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TakeSnapshot {
    /// The node id. Defaults to all nodes.
    #[serde(default)]
    pub node: Option<u64>,
}

/// Where to begin reading.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct Offset {
    /// The byte offset to start from, to resume an interrupted download.
    #[serde(default)]
    #[param(required = false)]
    pub(super) offset: u64,
}

/// Whether to do what is unsafe.
#[derive(Debug, Clone, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct Force {
    /// Apply the change even if it leaves an even number of voters, puts the quorum at risk, or a node lags.
    #[serde(default)]
    #[param(required = false)]
    pub(super) force: bool,
}

/// Nodes to remove together.
#[derive(Debug, Clone, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct RemoveMany {
    /// The node ids, separated by commas.
    #[param(example = "4,5")]
    pub(super) nodes: String,
    /// Apply the change even if it leaves an even number of voters or puts the quorum at risk.
    #[serde(default)]
    #[param(required = false)]
    pub(super) force: bool,
}
