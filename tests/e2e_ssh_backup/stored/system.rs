//! A whole host that system-save of 0.4.0 has saved. The scenarios are in `tests/system-lab/stored.sh`.

use crate::systems::play;

#[test]
#[ignore = "it writes the fixture, and needs the released program"]
fn store_host() {
    play(". ./stored.sh; store_host");
}

#[test]
fn a_whole_host_is_restored_and_its_backups_are_continued() {
    play(". ./stored.sh; open_stored_host");
}
