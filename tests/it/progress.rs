//! The progress line of long commands.

use tests::{Deployment, done, wait_until};

const ERASE_LINE: &str = "\r\x1b[2K";

#[test]
fn progress_appears_only_on_a_terminal_and_is_erased_before_the_result() {
    let (deployment, _channel, _switch) = Deployment::serving(1);
    let export = "books export --from yesterday --out all.csv";
    wait_until("the books can be exported", || deployment.run(export).status.success());
    for (line, progress, result) in [
        ("backup backups", "preparing the backup: 0 B", "backup 2 has everything"),
        ("backup verify backups --scratch .", "loading the books: 0 B", "backup 2 of"),
        (export, "exporting: 0 B", ""),
    ] {
        let piped = done(&deployment.run(line));
        assert!(!piped.contains(progress) && !piped.contains(['\r', '\x1b']), "{piped:?}");

        let shown = done(&deployment.run_on_terminal(line, ""));
        let (erased, left) = shown.rsplit_once(ERASE_LINE).expect("the line is erased");
        assert!(erased.contains(progress), "{shown:?}");
        assert!(left.starts_with(result), "{shown:?}");
        assert_eq!(left.is_empty(), result.is_empty(), "{shown:?}");
    }
    let through_pipe = done(&deployment.run_on_terminal("backup backups | cat", ""));
    assert!(through_pipe.starts_with("backup 3 has everything"), "{through_pipe:?}");
}
