//! The fuzz target for the files of netplan and ifupdown.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use super::input::{Address, Mode};
use super::netplan::{Files, Wanted};

/// Gives `eth0` an address in a file of each kind. Once the changes are made, nothing may be left to change.
fn is_edited(data: &[u8]) -> bool {
    let mut is_edited = false;
    for path in ["/etc/netplan/50-own.yaml", "/etc/network/interfaces"] {
        for mode in [Mode::Additional, Mode::Primary] {
            let address = Address { ip: Ipv4Addr::new(192, 0, 2, 5), prefix: 24 };
            let gateway = (mode == Mode::Primary).then_some(Ipv4Addr::new(192, 0, 2, 1));
            let wanted =
                Wanted { interface: "eth0", mac: "52:54:00:12:34:56", address, mode, gateway, nameservers: Vec::new() };
            let changes = |texts: &BTreeMap<String, String>| {
                let files = as_the_host_prints(texts);
                if files.is_empty() { files.interfaces.changes(&wanted) } else { files.changes(&wanted) }
            };
            let mut texts = BTreeMap::from([(path.to_owned(), String::from_utf8_lossy(data).into_owned())]);
            let Ok(first) = changes(&texts) else { continue };
            texts.extend(first.into_iter().map(|change| (change.path, change.after)));
            assert_eq!(changes(&texts).map_err(|error| error.to_string()), Ok(Vec::new()), "{path}, {mode:?}");
            is_edited = true;
        }
    }
    is_edited
}

fn as_the_host_prints(texts: &BTreeMap<String, String>) -> Files {
    let lines = |text: &str| String::from_iter(text.split_inclusive('\n').map(|line| format!("|{line}")));
    Files::read(&String::from_iter(texts.iter().map(|(path, text)| format!("@{path}\n{}\n", lines(text)))))
}

#[cfg(fuzzing)]
libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    is_edited(data);
});

#[test]
fn the_corpus_breaks_no_promise() {
    let inputs = std::fs::read_dir("../../fuzz/plugins/corpus/network_files").unwrap();
    let inputs = inputs.map(|it| std::fs::read(it.unwrap().path()).unwrap());
    assert!(inputs.filter(|it| is_edited(it)).count() > 0, "none is read to its end");
}
