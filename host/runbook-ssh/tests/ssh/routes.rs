//! Routes and login methods from ssh_config, against real servers and the real ssh.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use runbook_machine::transport::{Output, Transport};
use runbook_ssh::connect::{ConnectError, ConnectOptions, Endpoint, LaterAddresses, connect};
use tokio::time::timeout;

use crate::sshd::{Agent, Lab, Server, run};

const LONG: Duration = Duration::from_secs(60);

/// Connects, and returns the output of a command.
async fn says(endpoint: &Endpoint, options: &ConnectOptions, line: &str) -> Result<String, ConnectError> {
    let transport = timeout(LONG, connect(endpoint, options)).await.expect("connecting hangs")?;
    let mut process = transport.start(line).await.unwrap();
    let mut said = Vec::new();
    while let Some(output) = timeout(LONG, process.output.recv()).await.expect("it hangs") {
        if let Output::Stdout(bytes) = output {
            said.extend(bytes);
        }
    }
    Ok(String::from_utf8(said).unwrap().trim().to_owned())
}

/// Returns a host that is only defined by its alias in ssh_config.
fn alias(name: &str) -> Endpoint {
    Endpoint { name: "inventory-name".to_owned(), addresses: vec![name.to_owned()], ..Endpoint::default() }
}

/// Returns an ssh_config section for a server, with the client's key.
fn section(lab: &Lab, name: &str, server: &Server, more: &str) -> String {
    let key = lab.path("id_ed25519");
    format!(
        "Host {name}\n HostName {}\n Port {}\n User root\n IdentityFile {}\n {more}\n",
        server.address,
        server.port,
        key.display()
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn conditions_choose_the_machine() {
    let lab = Lab::new();
    let (near, far) = (lab.server_with("SetEnv WHO=near"), lab.server_with("SetEnv WHO=far"));
    lab.trust(&near);
    lab.trust(&far);
    let home = format!(
        "Match originalhost nas exec \"test -e {}\"\n HostName {}\n Port {}\n",
        lab.path("at-home").display(),
        near.address,
        near.port
    );
    lab.write("ssh_config", &(home + &section(&lab, "nas", &far, "")));
    assert_eq!(says(&alias("nas"), &lab.options(), "echo $WHO").await.unwrap(), "far");
    lab.write("at-home", "");
    assert_eq!(says(&alias("nas"), &lab.options(), "echo $WHO").await.unwrap(), "near");
    // Repeat that as if this computer had no ssh.
    let options = ConnectOptions { resolver: Arc::new(runbook_ssh::config::ConfigResolver::of(None)), ..lab.options() };
    assert_eq!(says(&alias("nas"), &options, "echo $WHO").await.unwrap(), "near");
}

#[tokio::test(flavor = "multi_thread")]
async fn proxy_commands() {
    let lab = Lab::new();
    let (gate, inner) = (lab.server(), lab.server());
    lab.trust(&gate);
    lab.trust(&inner);
    // This relay forwards its input to the server, and the server's answers back.
    let relay = "import socket,sys,threading,os\ns=socket.create_connection((sys.argv[1],int(sys.argv[2])))\n\
                 def up():\n  while d:=os.read(0,65536): s.sendall(d)\n  s.shutdown(1)\n\
                 threading.Thread(target=up,daemon=True).start()\nwhile d:=s.recv(65536): os.write(1,d)\n";
    let relay = lab.write("relay.py", relay);
    let command = format!("ProxyCommand python3 '{}' %h %p", relay.display());
    lab.write("ssh_config", &section(&lab, "inner", &inner, &command));
    assert_eq!(says(&alias("inner"), &lab.options(), "echo through").await.unwrap(), "through");
    // If the command can't be given a later address, the other addresses are tried.
    let fixed = format!("ProxyCommand python3 '{}' {} %p", relay.display(), inner.address);
    lab.write("ssh_config", &section(&lab, "inner", &inner, &fixed));
    let (first, new) = ("inner".to_owned(), "192.0.2.9".to_owned());
    let later = LaterAddresses { first: first.clone(), addresses: vec![new.clone()] };
    let mut moved = Endpoint { addresses: vec![new.clone(), first], later, ..alias("inner") };
    assert_eq!(says(&moved, &lab.options(), "echo through").await.unwrap(), "through");
    moved.addresses = vec![new];
    let error = says(&moved, &lab.options(), "true").await.unwrap_err();
    assert!(error.to_string().contains("not to the new address 192.0.2.9"), "{error}");

    lab.write("ssh_config", &section(&lab, "inner", &inner, "ProxyCommand echo no way >&2; false"));
    let error = says(&alias("inner"), &lab.options(), "true").await.unwrap_err();
    assert!(!error.is_final(), "{error}");
    assert!(error.to_string().contains("ProxyCommand `echo no way >&2; false` did not connect: no way"), "{error}");

    let through =
        section(&lab, "inner", &inner, "ProxyCommand ssh -q -W %h:%p gate") + &section(&lab, "gate", &gate, "");
    lab.write("ssh_config", &through);
    assert_eq!(says(&alias("inner"), &lab.options(), "echo through").await.unwrap(), "through");
    assert_eq!(gate.log().matches("Accepted publickey").count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_configuration_that_ssh_refuses_is_refused() {
    let lab = Lab::new();
    let server = lab.server();
    lab.trust(&server);
    for (first, words) in
        [("Hots nas", "ssh_config: line 1: Bad configuration option: hots"), ("\u{feff}Host x", "line 1")]
    {
        lab.write("ssh_config", &format!("{first}\n{}", section(&lab, "nas", &server, "")));
        let error = says(&alias("nas"), &lab.options(), "true").await.unwrap_err();
        assert!(error.is_final() && error.to_string().contains(words), "{error}");
    }
    // The lab has checked that the server listens. That connection may be logged a little later.
    while !server.log().contains("Connection from") {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(server.log().matches("Connection from").count(), 1, "nobody else came: {}", server.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_environment_and_the_agent_go_along() {
    let lab = Lab::new();
    let server = lab.server_with("AcceptEnv COLOUR");
    lab.trust(&server);
    let key = lab.path("id_ed25519");
    let agent = Agent::with(&lab, &[&key]);
    let options = ConnectOptions { agent: Some(agent.socket.clone()), ..lab.options() };
    lab.write("ssh_config", &section(&lab, "nas", &server, "SetEnv COLOUR=blue\n ForwardAgent yes"));
    let said = says(&alias("nas"), &options, "echo $COLOUR; ssh-add -l").await.unwrap();
    assert!(said.starts_with("blue\n") && said.contains(&lab.fingerprint("id_ed25519")), "{said}");
    lab.write("ssh_config", &section(&lab, "nas", &server, ""));
    let options = ConnectOptions { resolver: lab.options().resolver, ..options };
    assert_eq!(says(&alias("nas"), &options, "echo \"$COLOUR$SSH_AUTH_SOCK\"").await.unwrap(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_of_users() {
    let lab = Lab::new();
    let authority = lab.keygen("ca", &["-t", "ed25519", "-N", ""]);
    lab.keygen("other", &["-t", "ed25519", "-N", ""]);
    lab.authorize(&["other"]);
    let server = lab.server_with(&format!("TrustedUserCAKeys {}.pub", authority.display()));
    let mut endpoint = lab.endpoint(&server);
    for kind in ["ed25519", "rsa"] {
        let key = lab.keygen(&format!("me-{kind}"), &["-t", kind, "-N", ""]);
        let sign = |validity: &str| {
            let mut command = Command::new("ssh-keygen");
            run(command.args(["-q", "-I", "me", "-n", "root", "-V", validity, "-s"]).arg(&authority).arg(&key));
        };
        endpoint.identity_file = Some(key.clone());
        assert!(says(&endpoint, &lab.options(), "true").await.is_err(), "the key alone is not enough");
        sign("-1h:+1h");
        assert_eq!(says(&endpoint, &lab.options(), "echo in").await.unwrap(), "in");

        // Move the certificate elsewhere, and keep the key only in the agent.
        let beside = lab.path(&format!("me-{kind}-cert.pub"));
        let agent = Agent::with(&lab, &[&lab.path("other")]);
        std::fs::rename(&beside, lab.path("cert")).unwrap();
        run(Command::new("ssh-add").arg("-q").arg(&key).env("SSH_AUTH_SOCK", &agent.socket));
        lab.write("ssh_config", &format!("CertificateFile {}\nIdentitiesOnly yes", lab.path("cert").display()));
        let options = ConnectOptions { agent: Some(agent.socket.clone()), ..lab.options() };
        endpoint.identity_file = Some(lab.path(&format!("me-{kind}.pub")));
        assert_eq!(says(&endpoint, &options, "echo in").await.unwrap(), "in");
        std::fs::remove_file(lab.path("ssh_config")).unwrap();
        drop(agent);
        std::fs::remove_file(lab.path("agent.sock")).unwrap_or_default();

        endpoint.identity_file = Some(key.clone());
        sign("-2h:-1h");
        let error = says(&endpoint, &lab.options(), "true").await.unwrap_err();
        assert!(error.to_string().contains("this certificate has expired"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_that_only_the_agent_has() {
    let lab = Lab::new();
    let server = lab.server();
    let mut endpoint = lab.endpoint(&server);
    let key = lab.path("id_ed25519");
    let agent = Agent::with(&lab, &[&key]);
    std::fs::remove_file(&key).unwrap();
    lab.write("ssh_config", &format!("IdentitiesOnly yes\nIdentityFile {}", key.display()));
    endpoint.identity_file = None;
    let options = ConnectOptions { agent: Some(agent.socket.clone()), ..lab.options() };
    assert_eq!(says(&endpoint, &options, "echo in").await.unwrap(), "in", "KEY.pub is enough");
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_that_cannot_sign_cost_no_login() {
    let lab = Lab::new();
    let server = lab.server();
    let mut endpoint = lab.endpoint(&server);
    // The handle of a security key is built here in ssh-keygen's format, because there is no such device.
    let handle = lab.write("id_ed25519_sk", &security_key());
    endpoint.identity_file = Some(handle.clone());
    let error = says(&endpoint, &lab.options(), "true").await.unwrap_err().to_string();
    assert!(error.contains(&format!("only the agent can use: run `ssh-add {}` first", handle.display())), "{error}");

    for cipher in ["des3", "aes256"] {
        let (plain, old) = (lab.keygen(cipher, &["-t", "rsa", "-b", "2048", "-m", "PEM", "-N", ""]), lab.path("old"));
        let mut convert = Command::new("openssl");
        convert.args(["rsa", "-traditional", &format!("-{cipher}"), "-passout", "pass:secret", "-in"]).arg(&plain);
        run(convert.arg("-out").arg(&old));
        endpoint.identity_file = Some(old.clone());
        let error = says(&endpoint, &lab.options(), "true").await.unwrap_err().to_string();
        assert!(error.contains("in an old format that is not supported: `ssh-keygen -p -f"), "{error}");
    }
    assert!(!server.log().contains("Failed publickey"), "{}", server.log());
}

/// Returns an unencrypted key file of the type sk-ssh-ed25519@openssh.com (PROTOCOL.u2f, PROTOCOL.key).
fn security_key() -> String {
    use base64::Engine as _;
    fn text(bytes: &[u8]) -> Vec<u8> {
        [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
    }
    let kind = text(b"sk-ssh-ed25519@openssh.com");
    // The curve's base point is as good a public key as any.
    let point = [[0x58].as_slice(), &[0x66; 31]].concat();
    let public = [kind, text(&point), text(b"ssh:")].concat();
    let mut private =
        [&[0, 0, 0, 7, 0, 0, 0, 7], public.as_slice(), &[1], &text(b"a handle"), &text(b""), &text(b"me")].concat();
    for pad in 1.. {
        if private.len() % 8 == 0 {
            break;
        }
        private.push(pad);
    }
    let none = [text(b"none"), text(b"none"), text(b"")].concat();
    let all = [b"openssh-key-v1\0".as_slice(), &none, &[0, 0, 0, 1], &text(&public), &text(&private)].concat();
    let lines = base64::engine::general_purpose::STANDARD.encode(all);
    let lines: Vec<_> = lines.as_bytes().chunks(70).map(|line| String::from_utf8_lossy(line)).collect();
    format!("-----BEGIN OPENSSH PRIVATE KEY-----\n{}\n-----END OPENSSH PRIVATE KEY-----\n", lines.join("\n"))
}
