//! Searches that include the antipode of their center, where the haversine formula can give NaN.

use crate::node::{Node, texts};

const PLACES: &str = "GEOADD places 90 59.034194429250533 antipode -90 -59 near";
const SEARCH: &str = "places FROMLONLAT -89.99999731779099 -59.03419442958112 BYBOX 50000 50000 km";

#[test]
fn the_stored_distance_of_an_antipode_is_half_the_circumference() {
    let mut node = Node::with(&[PLACES]);
    node.run(&format!("GEOSEARCHSTORE distances {SEARCH} STOREDIST"));
    assert_eq!(texts(&node.run("ZRANGE distances 20020.733 20020.735 BYSCORE")), ["antipode"]);
    assert_eq!(texts(&node.run("ZRANGE distances 3.803 3.804 BYSCORE")), ["near"]);
}

/// With `COUNT`, the order decides what is stored, so all versions and CPUs must agree on it.
#[test]
fn an_antipode_keeps_its_released_place_in_the_order() {
    let mut node = Node::with(&[PLACES]);
    assert_eq!(texts(&node.run(&format!("GEOSEARCH {SEARCH} ASC"))), ["antipode", "near"]);
}
