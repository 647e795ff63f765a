//! What a node has left, and the ways in which a pod can be added to it.

use crate::gpu_packing::request::{Request, WHOLE};

/// A GPU that holds fractions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SharedGpu {
    /// Its index on the node.
    pub(crate) device: u16,
    /// The thousandths that no pod requests.
    pub(crate) free: u16,
}

/// The free resources of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Capacity {
    /// Milli-CPU.
    pub(crate) cpu: i64,
    /// Bytes.
    pub(crate) memory: i64,
    /// The number of GPUs that the node has.
    pub(crate) gpus: u16,
    /// The number of GPUs that no pod uses.
    pub(crate) idle: u16,
    pub(crate) shared: Vec<SharedGpu>,
}

impl Capacity {
    /// Returns the free GPU capacity, in thousandths.
    pub(crate) fn milli_gpu(&self) -> u32 {
        let shared: u32 = self.shared.iter().map(|gpu| u32::from(gpu.free)).sum();
        u32::from(self.idle) * u32::from(WHOLE) + shared
    }

    /// Whether the GPUs can hold the request. NodeResourcesFit checks CPU and memory.
    pub(crate) fn fits(&self, request: &Request) -> bool {
        match request.fraction {
            0 => request.gpus <= self.idle,
            fraction => self.idle > 0 || self.shared.iter().any(|gpu| gpu.free >= fraction),
        }
    }

    /// Returns the device on which to start sharing: the highest that is not shared yet.
    fn next_device(&self) -> Option<u16> {
        (0..self.gpus).rev().find(|device| self.shared.iter().all(|gpu| gpu.device != *device))
    }

    /// Returns the devices that can hold a fraction, with at most one idle one.
    pub(crate) fn devices_for(&self, fraction: u16) -> impl Iterator<Item = u16> {
        let shared = self.shared.iter().filter(move |gpu| gpu.free >= fraction).map(|gpu| gpu.device);
        shared.chain((self.idle > 0).then(|| self.next_device()).flatten())
    }

    /// Returns the device on which a fraction leaves the least free.
    pub(crate) fn tightest(&self, fraction: u16) -> Option<u16> {
        let free =
            |device: &u16| self.shared.iter().find(|gpu| gpu.device == *device).map_or(WHOLE, |gpu| gpu.free);
        self.devices_for(fraction).min_by_key(free)
    }

    /// Accounts a fraction to a device, even if it does not fit.
    pub(crate) fn share(&mut self, device: u16, fraction: u16) {
        match self.shared.iter_mut().find(|gpu| gpu.device == device) {
            Some(gpu) => gpu.free = gpu.free.saturating_sub(fraction),
            None => {
                self.idle = self.idle.saturating_sub(1);
                self.shared.push(SharedGpu { device, free: WHOLE.saturating_sub(fraction) });
            }
        }
    }

    /// Sets `after` to what is left with the request, whose fraction is on `device`. It reuses the allocation of `after`.
    pub(crate) fn with(&self, request: &Request, device: Option<u16>, after: &mut Self) {
        after.cpu = self.cpu.saturating_sub(request.cpu);
        after.memory = self.memory.saturating_sub(request.memory);
        after.gpus = self.gpus;
        after.idle = self.idle.saturating_sub(request.gpus);
        after.shared.clone_from(&self.shared);
        if let Some(device) = device {
            after.share(device, request.fraction);
        }
    }
}
