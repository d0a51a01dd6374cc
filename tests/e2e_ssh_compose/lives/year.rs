//! A year of small nights, with the retention that `init` offers.

use std::time::Instant;

use super::home::{CHECK, COPY, FIRST, Home, PROVE, PULL, SAVE};
use crate::evening::sh;

/// Returns the kilobytes of the jobs' state, of the host's notes and cache, and the snapshots of both repositories.
fn state(home: &Home) -> [usize; 4] {
    let size =
        |host, folders| sh(host, &format!("du -sck {folders} | tail -n 1 | cut -f 1")).parse().expect("a number");
    let [first, copy] = [FIRST, COPY].map(|folder| home.restic(folder, "list snapshots").lines().count());
    [
        size(home.pi(), "/var/lib/runbook-jobs/home/.local"),
        size(home.nas(), "/var/lib/runbook-* /var/cache/restic"),
        first,
        copy,
    ]
}

#[test]
#[ignore = "cargo xtask soak year"]
#[expect(clippy::print_stderr, reason = "the figures are the result")]
fn work_and_state_stay_flat() {
    let mut home = Home::new(1, "");
    home.sh("start notes; use notes 0");
    home.init();
    let mut fifths = Vec::new();
    for fifth in 0..5 {
        let (began, logins) = (Instant::now(), home.vault().logins());
        for night in 73 * fifth..73 * (fifth + 1) {
            home.wait(24 * 60, "");
            home.sh(&format!("echo {night} > /srv/notes/data/diary"));
            [SAVE, CHECK, PULL].into_iter().for_each(|name| drop(home.job(name, true)));
        }
        fifths.push((home.vault().logins() - logins, state(&home)));
        eprintln!("73 nights: {:.0?}; logins to vault, and state: {:?}", began.elapsed(), fifths[fifth]);
        home.job(PROVE, true);
        home.run(&["status", "--refresh"]).ok().stdout_has("All is well.\n");
    }
    let [_, (logins, early), .., (last_logins, late)] = fifths[..] else { unreachable!() };
    assert!(last_logins <= logins * 11 / 10 && late[0] <= early[0] * 13 / 10, "{fifths:?}");
    // Retention itself keeps more with each month of the first year, and the copy keeps each month's state.
    assert!(late[1] <= early[1] * 2 && late[2] <= early[2] * 2 && late[3] <= 12 * late[2], "{fifths:?}");

    let saved = home.sh("digest notes");
    home.replace_nas();
    home.run(&["exec", "compose-host.toml", "--var", "repository=copy"]).ok();
    assert_eq!(home.sh("digest notes"), saved);
}
