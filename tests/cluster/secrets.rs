//! Rotation of the cluster secret while the nodes run.

use crate::{call_ok, prepare_cluster};

#[test]
fn the_secret_is_rotated_without_a_restart() {
    let (old, new) = ("the-old-secret-of-all", "the-new-secret-of-all");
    let mut cluster = prepare_cluster(3, &[]);
    let files = [0, 1, 2].map(|i| cluster.dir().join(format!("secret-{i}")));
    let write = |i: usize, text: String| std::fs::write(&files[i], text).expect("it writes");
    for (i, file) in files.iter().enumerate() {
        write(i, format!("{old}\n"));
        cluster.add_args(i, &["--secret-file", &file.display().to_string()]);
        cluster.spawn(i);
    }
    cluster.wait_ready();
    for i in 0..3 {
        write(i, if i == 1 { format!("{new}\n{old}\n") } else { format!("{old}\n{new}\n") });
    }
    for i in 0..3 {
        cluster.wait_logged(i, "secret-file: the file has changed");
    }
    // A node that has only the new secret is accepted by nodes that were never restarted.
    write(0, format!("{new}\n"));
    cluster.kill(0);
    cluster.start_node(0);
    call_ok(&mut cluster.client(0), &["SET", "a", "b"]);
    assert_eq!(cluster.client(1).text(&["GET", "a"]).as_deref(), Some("b"));
}
