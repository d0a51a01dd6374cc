//! Backups and restores that released versions have stored. The ignored tests wrote them, with that version's program.

mod folders;
mod system;
