//! `quorate install` on a host whose `quorate.toml` is mistyped.

use std::fs;

use super::Site;
use crate::run_quorate;
use crate::setup::changes_nothing;

impl Site {
    /// The host's `quorate.toml` is invalid.
    #[track_caller]
    fn rejects_invalid(&self, more: &str, message: &str) {
        changes_nothing(self.root.path(), &self.install_line(&self.own_bundle(), more), 2, message);
    }
}

#[test]
fn an_invalid_line_stops_the_installation_unless_it_is_overwritten() {
    for has_record in [true, false] {
        let site = Site::installed();
        site.configure("sentinel-names = [\n  \"own\",\n]\n");
        let intact = site.read("etc/quorate.toml");
        let number = intact.lines().position(|line| line.starts_with("peer-tls")).unwrap() + 1;
        for (typo, flags) in [
            ("peer-tls = yes", "--overwrite peer-tls"),
            ("peer-tls = \"yes", "--overwrite peer-tls"),
            ("peer-tls = \"yse\"", "--overwrite peer-tls"),
            ("peer-tls: yes", "--overwrite peer-tls"),
            ("peer-tsl = \"yes\"", "--overwrite peer-tsl"),
            ("peer-tls = \"yes\"\npeer-tls = \"no\"", "--overwrite peer-tls"),
            ("= \"yes\"", "--overwrite quorate.toml"),
        ] {
            if !has_record {
                fs::remove_file(site.path("etc/installed.json")).unwrap();
            }
            let mistyped = intact.replace("peer-tls = \"yes\"", typo);
            site.write("etc/quorate.toml", &mistyped);
            let line = format!("line {}", number + typo.matches('\n').count());
            for other in ["", "--replace", "--replace --overwrite peer-bind", "--certificates"] {
                site.rejects_invalid(other, &line);
            }
            site.rejects_invalid("--replace", "--replace --overwrite quorate.toml\n");
            site.rejects_install(flags, "pass --replace");
            let printed = site.install(&format!("--replace {flags}"));
            assert!(printed.contains("invalid or duplicate settings"), "{printed}");
            assert_eq!(printed.contains("from the bundle: peer-tls."), !typo.contains('\n'), "{printed}");
            assert_eq!(site.read("etc/quorate.toml").parse::<toml::Table>(), intact.parse(), "{typo}");
            assert_eq!(site.read("etc/quorate.toml.old"), mistyped);
        }
    }
}

#[test]
fn overwriting_one_invalid_line_changes_no_other() {
    let site = Site::installed();
    let own = site.read("etc/quorate.toml").replace("peer-tls = \"yes\"\n", "");
    site.write("etc/quorate.toml", &format!("{own}archive = /mnt/share\nsentinel-names = [\n  own,\n]\n"));
    site.rejects_invalid("--replace --overwrite archive", "Nothing was changed");
    site.install("--replace --overwrite archive --overwrite sentinel-names");
    assert_eq!(site.read("etc/quorate.toml"), own);
}

#[test]
fn an_invalid_file_of_the_operator_is_replaced_only_on_request() {
    let site = Site::installed();
    let intact = site.read("etc/quorate.toml");
    fs::remove_file(site.path("etc/installed.json")).unwrap();
    site.write("etc/quorate.toml", "port 6379\nsave 900 1\n");
    site.rejects_invalid("--replace", "--overwrite quorate.toml");
    site.rejects_install("--replace --overwrite quorate.toml", "data-dir would change");
    site.install("--replace --overwrite quorate.toml --overwrite data-dir");
    assert_eq!(site.read("etc/quorate.toml"), intact);
}

#[test]
fn a_mistyped_data_dir_is_not_taken_for_a_move() {
    let site = Site::of_one_host("");
    let (config, node) = (site.read("etc/quorate.toml"), site.serve());
    site.write("etc/quorate.toml", &config.replace("data-dir", "data_dir"));
    assert!(
        site.install("--replace --overwrite data_dir")
            .contains("The running node still has its old settings")
    );
    site.write("etc/quorate.toml", &config.replace("/data\"", "/dtaa\""));
    run_quorate(&site.install_line(&site.own_bundle(), "--replace")).expect(3, "correct that line");
    drop(node);
    site.rejects_install("--replace", "correct that line");

    // The bundle cannot repair the line of a directory that only the host knows.
    fs::rename(site.path("data"), site.path("own")).unwrap();
    let own = config.replace("/data\"", "/own\"");
    let number = own.lines().position(|line| line.starts_with("data-dir")).unwrap() + 1;
    for mistyped in
        [own.replace("data-dir", "data-dri"), own.replace("/own\"", "/own"), own.replace("/own\"", "/own,")]
    {
        site.write("etc/quorate.toml", &mistyped);
        site.rejects_invalid("--replace", &format!("line {number}"));
        site.rejects_invalid("--replace", "--overwrite quorate.toml\n");
        site.rejects_install("--replace --overwrite quorate.toml", &format!("because line {number} of"));
    }
    site.write("etc/quorate.toml", &own.replace("/own\"", "/onw\""));
    site.rejects_install("--replace", "correct that line");
    site.write("etc/quorate.toml", &own);
    assert!(site.install("--replace").contains("own values of: data-dir."));
}
