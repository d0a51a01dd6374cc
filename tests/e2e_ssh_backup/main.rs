//! `backup` with a real restic, Docker volumes and databases; guests of Proxmox and the UniFi network controller on stand-ins.

mod controller;
mod databases;
mod files;
mod foreign;
mod guests;
mod lab;
mod others;
mod retention;
mod stored;
mod systems;
mod volumes;
