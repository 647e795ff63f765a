//! The health of devices as one DRA driver reports it. A report that is not renewed expires.

use super::wire;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// The API's limit, in bytes.
const MAX_MESSAGE: usize = 1024;
/// Further devices of a driver have an unknown health.
const MAX_DEVICES: usize = 16_384;

/// The API's `ResourceHealthStatus`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    Unknown,
    Healthy,
    Unhealthy,
}

impl Health {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "Unknown",
            Self::Healthy => "Healthy",
            Self::Unhealthy => "Unhealthy",
        }
    }
}

struct Report {
    state: (Health, Option<String>),
    received: Instant,
    timeout: Duration,
}

/// Reports by pool and device. The methods that modify them return whether the health of a device changed.
#[derive(Default)]
pub(super) struct HealthReports(BTreeMap<[String; 2], Report>);

impl HealthReports {
    pub(super) fn get(&self, pool: &str, device: &str) -> Option<(Health, Option<String>)> {
        self.0.get(&[pool, device].map(str::to_owned)).map(|report| report.state.clone())
    }

    pub(super) fn update(&mut self, devices: Vec<wire::DeviceHealth>, now: Instant) -> bool {
        let mut changed = false;
        for wire::DeviceHealth { device, health, health_check_timeout_seconds: seconds, mut message } in
            devices
        {
            let Some(key) = device.map(|id| [id.pool_name, id.device_name]) else { continue };
            if self.0.len() >= MAX_DEVICES && !self.0.contains_key(&key) {
                continue;
            }
            if message.len() > MAX_MESSAGE {
                message = format!("{}...", &message[..message.floor_char_boundary(MAX_MESSAGE - 3)]);
            }
            let health = match health {
                1 => Health::Healthy,
                2 => Health::Unhealthy,
                _ => Health::Unknown,
            };
            let state = (health, Some(message).filter(|message| !message.is_empty()));
            let timeout =
                if seconds > 0 { Duration::from_secs(seconds.unsigned_abs()) } else { DEFAULT_TIMEOUT };
            changed |= self.0.get(&key).is_none_or(|old| old.state != state);
            self.0.insert(key, Report { state, received: now, timeout });
        }
        changed
    }

    pub(super) fn expire(&mut self, now: Instant) -> bool {
        let before = self.0.len();
        self.0.retain(|_, report| now - report.received <= report.timeout);
        self.0.len() < before
    }

    pub(super) fn clear(&mut self) -> bool {
        !std::mem::take(&mut self.0).is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_are_truncated_and_expire() {
        let report = |name: &str, seconds| wire::DeviceHealth {
            device: Some(wire::DeviceIdentifier { pool_name: "p".into(), device_name: name.into() }),
            health: 2,
            health_check_timeout_seconds: seconds,
            message: "é".repeat(600),
        };
        let (mut reports, now) = (HealthReports::default(), Instant::now());
        assert!(reports.update(vec![report("a", -1), report("b", i64::MAX)], now));
        assert!(!reports.update(vec![report("a", 0)], now));
        assert!(!reports.expire(now + DEFAULT_TIMEOUT));
        assert!(reports.expire(now + 2 * DEFAULT_TIMEOUT));
        assert_eq!(reports.get("p", "a"), None);
        assert_eq!(reports.get("p", "b"), Some((Health::Unhealthy, Some("é".repeat(510) + "..."))));
    }
}
