//! The `process_*` metrics, read from `/proc`.

use super::{before_reading, gauge, registered};
use prometheus::Counter;
use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

/// Clock ticks per second in `/proc`, on every architecture that Orlop supports.
const TICKS: f64 = 100.0;

/// Registers the process metrics. Call it once, at startup.
pub fn measure_process() {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    gauge("process_start_time_seconds", "Start time of the process in seconds since the Unix epoch.")
        .set(now.as_secs_f64());
    let cpu =
        registered(Counter::new("process_cpu_seconds_total", "Total user and system CPU time in seconds."));
    let open = gauge("process_open_fds", "Number of open file descriptors.");
    let most = gauge("process_max_fds", "Maximum number of open file descriptors.");
    let of_status = [
        ("VmRSS:", 1024.0, gauge("process_resident_memory_bytes", "Resident memory size in bytes.")),
        ("VmSize:", 1024.0, gauge("process_virtual_memory_bytes", "Virtual memory size in bytes.")),
        ("Threads:", 1.0, gauge("process_threads", "Number of OS threads in the process.")),
    ];
    before_reading(move || {
        let read = |file| fs::read_to_string(format!("/proc/self/{file}")).unwrap_or_default();
        let status = read("status");
        for (field, unit, gauge) in &of_status {
            number_after(&status, field).inspect(|number| gauge.set(number * unit));
        }
        number_after(&read("limits"), "Max open files").inspect(|number| most.set(*number));
        cpu_seconds(&read("stat")).inspect(|seconds| cpu.inc_by((seconds - cpu.get()).max(0.0)));
        if let Ok(files) = fs::read_dir("/proc/self/fd") {
            open.set(files.count() as f64);
        }
        true
    });
}

fn number_after(text: &str, field: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(field))?.split_whitespace().next()?.parse().ok()
}

fn cpu_seconds(stat: &str) -> Option<f64> {
    // The command name may contain any character.
    let times = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
    times.map(|ticks| Some(ticks.parse::<f64>().ok()? / TICKS)).sum()
}

#[cfg(test)]
mod tests {
    #[test]
    fn cpu_times_are_parsed_after_any_command_name() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 100 0 0 0 250 50 9 9 20 0 3 0 5";
        assert_eq!(super::cpu_seconds(stat), Some(3.0));
    }
}
