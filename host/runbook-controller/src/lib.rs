//! The controller: everything that the `runbook` program does, apart from parsing arguments, prompting and printing.
//!
//! Functions take option structs, and return data or a [`error::ControllerError`]. They reach the user only through a
//! [`frontend::Frontend`].
//!
//! A program begins with [`embedded::provide`]. To run a runbook, call [`session::prepare`] and then [`run::start`].
//!
//! The modules form layers. Each uses only its own layer and those that are listed before it, without cycles.
//!
//! | layer | modules |
//! | --- | --- |
//! | basics | `error`, `credentials`, `frontend`, `clock`, `dirs`, `embedded`, `files` |
//! | | `steps`, `transport`, `notify`, `freshness` |
//! | places | `backup_place`, `programs` |
//! | stored state | `run_folders`, `standard`, `status_store`, `third_party` |
//! | loading | `catalog`, `consent`, `load`, `runbook_files`, `inputs`, `known_inputs`, `inventory` |
//! | installed packs | `kept_packs` |
//! | logins | `ssh_config`, `job_host` |
//! | running | `locks`, `session`, `backends`, `reader`, `gate`, `engine`, `launch`, `grants`, `prune`, `run` |
//! | on top of runs | `describe`, `survey`, `setup`, `access`, `monitoring` |
//! | other commands | `recoveries`, `ready`, `rehearse`, `drift`, `bundle`, `schedule`, `documents`, `replay` |
//! | overview | `status` |
//! | authoring | `init`, `inspect`, `plugin`, `packs` |

mod access;
mod backends;
mod backup_place;
pub mod backups;
pub mod bundle;
pub mod catalog;
pub mod clock;
pub mod consent;
pub mod credentials;
mod describe;
pub mod dirs;
pub mod documents;
pub mod drift;
pub mod embedded;
mod engine;
pub mod error;
mod files;
pub mod freshness;
pub mod frontend;
pub mod gate;
pub mod grants;
pub mod init;
mod inputs;
pub mod inspect;
mod inventory;
mod job_host;
mod job_originals;
pub mod kept_packs;
mod known_inputs;
pub mod launch;
pub mod load;
mod locks;
pub mod monitoring;
pub mod notify;
pub mod packs;
pub mod plugin;
mod programs;
pub mod prune;
mod reader;
pub mod ready;
pub mod recoveries;
pub mod rehearse;
pub mod replay;
pub mod run;
pub mod run_folders;
mod runbook_files;
pub mod schedule;
pub mod session;
pub mod setup;
mod ssh_config;
mod standard;
pub mod status;
mod status_store;
pub mod steps;
mod survey;
pub mod third_party;
mod transport;
