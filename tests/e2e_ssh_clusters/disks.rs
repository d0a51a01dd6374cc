//! `quiet-disks.toml` on a machine with a real systemd, and disks as smartctl described them.

use runbook_tests::{Renderer, SshLab, System, TestEnv, tests_dir, wait_until};

use crate::support::{on_lan, sh, ship, standin};

/// Takes what is sent to it into a file.
const MAILBOX: &str = "\
import http.server
class Box(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        open('/srv/mail', 'ab').write(self.rfile.read(int(self.headers['Content-Length'])))
        self.send_response(200)
        self.end_headers()
http.server.HTTPServer(('127.0.0.1', 8080), Box).serve_forever()
";

#[test]
fn a_dying_disk_is_named_before_it_dies() {
    let (lab, env) = (SshLab::start_on_lan_with_systemd(1, Renderer::Netplan, System::Debian12), TestEnv::new());
    let host = lab.host("h1");
    let disk = |name: &str, recorded: &str| {
        let about = std::fs::read(tests_dir().join("standins/recorded").join(recorded)).expect("it was recorded");
        host.machine().put(format!("/srv/disks/{name}.json"), about, 0o644);
    };
    disk("nvme0", "smartctl_nvme.json");
    disk("sda", "smartctl_ata_ssd.json");
    disk("sdb", "smartctl_denied.json");
    host.machine().put("/usr/local/sbin/smartctl", standin("smartctl"), 0o755);
    host.machine().put("/srv/mailbox.py", MAILBOX, 0o644);
    sh(&lab, "h1", "systemd-run --unit=mailbox /usr/bin/python3 /srv/mailbox.py");
    let package = "\\nPackage: smartmontools\\nStatus: install ok installed\\nArchitecture: amd64\\nVersion: 7.3-1\\nMaintainer: x\\nDescription: x\\n";
    sh(&lab, "h1", &format!("printf '{package}' >> /var/lib/dpkg/status"));
    env.write("hosts.toml", on_lan(&lab, "h1", "labels = [\"disks\"]"));
    ship(&env, "quiet-disks.toml");
    let exec = || env.run(&["exec", "--abandon", "quiet-disks.toml", "--var", "notify=http://127.0.0.1:8080"]);

    exec().code(1).stderr_has("/dev/sda CT1000MX500SSD1: REPLACE IT SOON: 88 % worn");
    assert_eq!(
        sh(&lab, "h1", "systemctl is-enabled disk-wear.timer; systemctl is-active disk-wear.timer"),
        "enabled\nactive"
    );
    // Whoever knows the address can use it.
    let address = "grep -c 127.0.0.1 /etc/systemd/system/disk-wear.service || true; stat -c '%a %U' /etc/disk-wear.url";
    assert_eq!(sh(&lab, "h1", address), "0\n600 root");
    // Logs are in memory from now on.
    sh(&lab, "h1", "logger hello; journalctl --sync; ls /run/log/journal/*/system.journal");
    // A morning comes.
    sh(&lab, "h1", "systemctl start disk-wear.service || true");
    let limit = std::time::Duration::from_secs(30);
    wait_until("somebody was told", limit, || host.path("/srv/mail").exists());
    let mail = sh(&lab, "h1", "cat /srv/mail");
    assert!(mail.contains("replace /dev/sda CT1000MX500SSD1 soon") && !mail.contains("nvme0"), "{mail}");

    // It was replaced.
    sh(&lab, "h1", "rm /srv/disks/sda.json");
    exec().ok().stdout_has(" 0 changed,").stderr_has("/dev/sdb: unknown");
}
