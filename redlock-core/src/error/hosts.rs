//! Removes the hosts from a driver's description of a fault, if the message names them already.

use super::NodeFault;
use crate::address::{Address, Endpoint};
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

/// Returns the servers that a node's URL names.
pub(super) fn hosts_of(url: &str) -> Vec<Endpoint> {
    let Ok(address) = Address::parse(url) else {
        return Vec::new();
    };

    if address.has_seeds() {
        let seeds = address.cluster_seeds();
        seeds.iter().map(Address::endpoint).cloned().collect()
    } else {
        [address.endpoint().clone()].into()
    }
}

/// Describes a fault in a message that has just named `hosts`.
///
/// An address stays if it adds something: the IP address of a hostname, or which of several hosts
/// had which error.
pub(super) fn describe_fault(fault: &NodeFault, hosts: &[Endpoint]) -> String {
    let mut fault = fault.clone();
    if let NodeFault::Refused(detail)
    | NodeFault::Io(detail)
    | NodeFault::Tls(detail)
    | NodeFault::Unresolvable(detail) = &mut fault
        && let Some(error) = common_error(detail, hosts)
    {
        *detail = error.into();
    }
    fault.to_string()
}

/// Returns the error of a `host: error; …` list, if each of `hosts` had the same one.
fn common_error<'a>(detail: &'a str, hosts: &[Endpoint]) -> Option<&'a str> {
    // An error can contain the separator, so there are no more parts than hosts.
    let mut errors = Vec::new();
    for part in detail.splitn(hosts.len(), "; ") {
        let (name, error) = part.split_once(": ")?;
        if !hosts.iter().any(|host| is_named(host, name)) {
            return None;
        }
        errors.push(error);
    }

    let first = *errors.first()?;
    let is_common = errors.len() == hosts.len() && errors.iter().all(|error| *error == first);
    is_common.then_some(first)
}

fn is_named(endpoint: &Endpoint, name: &str) -> bool {
    // A failed lookup names the host without its port.
    matches!(endpoint, Endpoint::Tcp { host, .. } if host == name) || endpoint.to_string() == name
}
