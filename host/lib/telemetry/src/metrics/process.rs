//! `process_*`, from `/proc`.

use super::{before_reading, gauge, registered};
use prometheus::Counter;
use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

/// The unit of times in `/proc`, on every architecture that Orlop runs on.
const TICKS: f64 = 100.0;

/// Shows what the process uses from now on. To be called once, when it starts.
pub fn measure_process() {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    gauge("process_start_time_seconds", "When the process started, in seconds since 1970.")
        .set(now.as_secs_f64());
    let cpu = registered(Counter::new(
        "process_cpu_seconds_total",
        "Processor time, of the user and of the system.",
    ));
    let open = gauge("process_open_fds", "Files that are open.");
    let most = gauge("process_max_fds", "Files that may be open.");
    let of_status = [
        ("VmRSS:", 1024.0, gauge("process_resident_memory_bytes", "Memory that is resident.")),
        ("VmSize:", 1024.0, gauge("process_virtual_memory_bytes", "Addresses that are mapped.")),
        ("Threads:", 1.0, gauge("process_threads", "Threads of the process.")),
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
    // The name of the program may have anything in it.
    let times = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
    times.map(|ticks| Some(ticks.parse::<f64>().ok()? / TICKS)).sum()
}

#[cfg(test)]
mod tests {
    #[test]
    fn times_are_found_behind_any_name() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 100 0 0 0 250 50 9 9 20 0 3 0 5";
        assert_eq!(super::cpu_seconds(stat), Some(3.0));
    }
}
