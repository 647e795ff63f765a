//! Reads the API server's rejection of a pod.
//!
//! The messages are Kubernetes', and its `Status` has no fields for their content.

use orlop_apimachinery::quantity::Quantity;
use orlop_apimachinery::resources::ResourceList;

/// Removes the pod's name from the API server's message, because a generated name differs in each attempt.
#[must_use]
pub fn rejection_cause(message: &str) -> &str {
    message.split_once("\" is forbidden: ").map_or(message, |(_, cause)| cause)
}

/// The ResourceQuota that rejected a pod.
#[derive(Debug, PartialEq, Eq)]
pub struct QuotaShortage {
    /// Its name.
    pub quota: String,
    /// What the pod needed of the exceeded resources. Unlike the template, it includes defaults and overhead.
    pub requested: ResourceList,
}

impl QuotaShortage {
    /// Reads a [`rejection_cause`]. Returns `None` unless a quota had too little room.
    #[must_use]
    pub fn parse(cause: &str) -> Option<Self> {
        let (quota, amounts) = cause.strip_prefix("exceeded quota: ")?.split_once(", requested: ")?;
        let amount = |entry: &str| {
            let (name, amount) = entry.split_once('=')?;
            Some((name.to_owned(), Quantity::parse(amount).ok()?))
        };

        let requested = amounts.split_once(", used: ")?.0.split(',').map(amount).collect::<Option<_>>()?;
        Some(Self { quota: quota.to_owned(), requested })
    }
}

/// The messages are responses of kube-apiserver 1.34.3.
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exceeded_quota_is_read() {
        let message = "pods \"a-m9d6f\" is forbidden: exceeded quota: cpu, requested: \
            requests.cpu=1,requests.memory=1Gi, used: requests.cpu=1500m,requests.memory=512Mi, limited: \
            requests.cpu=2,requests.memory=1Gi";

        let requested = [("requests.cpu", "1"), ("requests.memory", "1Gi")]
            .map(|(name, amount)| (name.to_owned(), Quantity::parse(amount).unwrap()));
        let expected = QuotaShortage { quota: "cpu".to_owned(), requested: requested.into_iter().collect() };
        assert_eq!(QuotaShortage::parse(rejection_cause(message)), Some(expected));
    }

    #[test]
    fn a_missing_request_is_not_a_shortage() {
        let message = r#"pods "b" is forbidden: failed quota: cpu: must specify requests.cpu for: b; requests.memory for: b"#;

        let cause = rejection_cause(message);
        assert_eq!(cause, "failed quota: cpu: must specify requests.cpu for: b; requests.memory for: b");
        assert_eq!(QuotaShortage::parse(cause), None);
    }
}
