//! ImageLocality: prefers nodes that already have a pod's images.

mod locality;

pub use locality::ImageLocality;
