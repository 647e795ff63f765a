//! Images as volumes.

use orlop_container::cri::{ImageService, ImageSpec, Mount, Runtime};
use std::path::Path;

use crate::support::{Compression, Fixture, directory, file, parts, shell, symlink, tar};

const IMAGE: &str = "example.com/data:1";

async fn import(f: &Fixture) {
    let lower = tar(&[directory("data"), file("data/old", b"old\n"), file("data/new", b"older\n")]);
    let upper = tar(&[directory("data"), file("data/new", b"new\n"), symlink("way", "/data")]);
    // Builders repeat layers that change nothing.
    let empty = tar(&[]);
    let layers = [lower, empty.clone(), upper, empty];
    f.import(IMAGE, &parts(&layers, Compression::Gzip, serde_json::json!({}))).await;
}

fn volume(at: &str, sub_path: &str) -> Mount {
    Mount {
        container_path: at.into(),
        image: Some(ImageSpec::new(IMAGE)),
        image_sub_path: sub_path.into(),
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn image_volumes_are_read_only() {
    let f = Fixture::new().await;
    import(&f).await;
    let pod = f.run_pod("volumes").await;
    let script = "cat /all/data/old /all/data/new /part/new /one; (echo x > /all/x) 2>/dev/null || echo read-only; \
                  grep -c ' /all .*noexec' /proc/self/mountinfo";
    let mut config = shell("main", script);
    config.mounts = vec![volume("/all", ""), volume("/part", "way"), volume("/one", "data/old")];
    let id = f.run_container(&pod, config).await;
    assert_eq!(f.wait_exit(&id).await.exit_code, 0, "{}", f.log(&id).await);
    assert_eq!(f.log_text(&id).await, "old\nnew\nnew\nold\nread-only\n1\n");

    // Its layers are kept while they are mounted.
    f.runtime.remove_image(&ImageSpec::new(IMAGE)).await.unwrap();
    let layers = f.config.root.join("images/layers");
    let count = |layers: &Path| std::fs::read_dir(layers).unwrap().count();
    let before = count(&layers);
    f.runtime.remove_container(&id).await.unwrap();
    assert_eq!(before - count(&layers), 3, "the layers of the volume");
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
    assert!(!mounts.contains(&id), "something of the container is still mounted");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_image_path_is_reported() {
    let f = Fixture::new().await;
    import(&f).await;
    let pod = f.run_pod("missing").await;
    let mut config = shell("main", "true");
    config.mounts = vec![volume("/a", "../../no/such")];
    let error = f.runtime.create_container(&pod, config).await.unwrap_err().to_string();
    assert!(error.contains("\"../../no/such\" is not in the image"), "{error}");
    let mut config = shell("main", "true");
    config.mounts = vec![Mount { image: Some(ImageSpec::new("example.com/none:1")), ..volume("/a", "") }];
    let error = f.runtime.create_container(&pod, config).await.unwrap_err().to_string();
    assert!(error.contains("example.com/none:1"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_that_the_image_declares_is_writable_below_a_read_only_root() {
    let f = Fixture::new().await;
    let layers = [crate::support::busybox_layer(), tar(&[directory("data"), file("data/seed", b"seed\n")])];
    let run = serde_json::json!({"Volumes": {"/data": {}, "/etc": {}, "/new": {}}});
    f.import(IMAGE, &parts(&layers, Compression::Plain, run)).await;
    let pod = f.run_pod("declared").await;
    let mut config = shell("main", "set -e; cat /data/seed /etc/hostname; echo x > /data/f; echo x > /new/f");
    config.image = ImageSpec::new(IMAGE);
    config.security_context.readonly_rootfs = true;
    let id = f.run_container(&pod, config).await;
    assert_eq!(f.wait_exit(&id).await.exit_code, 0, "{}", f.log(&id).await);
    assert_eq!(f.log_text(&id).await, "seed\ndeclared\n");
}
