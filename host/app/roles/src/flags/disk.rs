//! The flags that limit the disk space of logs and images. They have the kubelet's names.

use super::duration::duration;
use anyhow::{Result, ensure};
use orlop_apimachinery::quantity::Quantity;
use orlop_node::{ImageCollection, LogRotation};
use std::time::Duration;

/// The flags for container logs and image garbage collection.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct DiskArgs {
    /// Directory in which container logs are written to `pods/`, with symlinks in `containers/`
    #[arg(long, value_name = "DIR", default_value = "/var/log")]
    pub(crate) container_log_root: std::path::PathBuf,
    /// Size at which a container's log is rotated; a negative value disables rotation
    #[arg(long, value_name = "QUANTITY", default_value = "10Mi", allow_negative_numbers = true, value_parser = max_size)]
    pub(crate) container_log_max_size: Size,
    /// Maximum number of log files per container, at least 2
    #[arg(long, value_name = "COUNT", default_value_t = 5, value_parser = clap::value_parser!(u16).range(2..))]
    pub(crate) container_log_max_files: u16,
    /// Disk usage in percent above which unused images are removed; 100 disables image garbage collection
    #[arg(long, value_name = "PERCENT", default_value_t = 85, value_parser = clap::value_parser!(u8).range(..=100))]
    pub(crate) image_gc_high_threshold: u8,
    /// Disk usage in percent at which the removal of unused images stops
    #[arg(long, value_name = "PERCENT", default_value_t = 80, value_parser = clap::value_parser!(u8).range(..=100))]
    pub(crate) image_gc_low_threshold: u8,
    /// Minimum time to keep an image after it was pulled or last used
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = duration)]
    pub(crate) minimum_image_ttl_duration: Duration,
}

/// The maximum size of a log file in bytes; `None` for no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Size(Option<u64>);

fn max_size(text: &str) -> Result<Size> {
    let quantity = Quantity::parse(text)?;
    Ok(Size(u64::try_from(quantity.value()).ok()))
}

impl DiskArgs {
    /// Returns the settings for log rotation.
    pub(crate) fn log_rotation(&self) -> LogRotation {
        LogRotation {
            max_size: self.container_log_max_size.0,
            max_files: usize::from(self.container_log_max_files),
        }
    }

    /// Returns the settings for image garbage collection.
    ///
    /// # Errors
    /// If the low threshold is not below the high one.
    pub(crate) fn image_collection(&self) -> Result<ImageCollection> {
        let (high, low) = (self.image_gc_high_threshold, self.image_gc_low_threshold);
        ensure!(
            low < high,
            "--image-gc-low-threshold ({low}) must be less than --image-gc-high-threshold ({high})"
        );
        Ok(ImageCollection {
            high_threshold_percent: high,
            low_threshold_percent: low,
            minimum_age: self.minimum_image_ttl_duration,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::Context;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        disk: DiskArgs,
    }

    fn parse(args: &[&str]) -> Result<DiskArgs> {
        let line = Line::try_parse_from([&["orlop"][..], args].concat()).context("not a command line")?;
        Ok(line.disk)
    }

    #[test]
    fn flags_and_defaults_match_the_kubelet() {
        let default = parse(&[]).unwrap();
        assert_eq!(default.log_rotation(), LogRotation::default());
        assert_eq!(default.image_collection().unwrap(), ImageCollection::default());
        let set = parse(&[
            "--container-log-max-size=1M",
            "--container-log-max-files=2",
            "--image-gc-high-threshold=50",
            "--image-gc-low-threshold=40",
            "--minimum-image-ttl-duration=1h30m",
        ])
        .unwrap();
        assert_eq!(set.log_rotation(), LogRotation { max_size: Some(1_000_000), max_files: 2 });
        assert_eq!(set.image_collection().unwrap().minimum_age, Duration::from_secs(5400));
        assert_eq!(parse(&["--container-log-max-size=-1"]).unwrap().log_rotation().max_size, None);
        for wrong in [
            "--container-log-max-size=ten",
            "--container-log-max-files=1",
            "--image-gc-high-threshold=101",
            "--minimum-image-ttl-duration=-2m",
        ] {
            assert!(parse(&[wrong]).is_err(), "{wrong}");
        }
        assert!(parse(&["--image-gc-low-threshold=85"]).unwrap().image_collection().is_err());
    }
}
