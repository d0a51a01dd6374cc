//! Finds the databases that applications use, by their variables.

use runbook_sdk::prelude::*;

use crate::databases::{Engine, Server};
use crate::stacks::{Service, Stack};

/// A database that must have tables, and a user who must see them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Input, Serialize)]
pub(crate) struct Login {
    /// The name of the database.
    pub(crate) database: String,
    /// The name of the user.
    pub(crate) user: String,
    /// The variable with the password, or with an address that has it: one of the server's, or SERVICE/VARIABLE.
    #[input(default = "")]
    pub(crate) variable: String,
    /// The folder of that service's stack, and Compose's options for it.
    #[input(default)]
    pub(crate) stack: Vec<String>,
}

impl Server<'_> {
    /// Returns the logins of its applications, or else the one that its image creates.
    pub(crate) fn logins(&self, stacks: &[Stack]) -> Vec<Login> {
        let services = stacks.iter().flat_map(|stack| stack.started().map(move |it| (stack, it)));
        let clients = services
            .filter(|(_, it)| Engine::of(it).is_none() && !it.image_has(&["exporter", "adminer", "phpmyadmin"]));
        let mut all = Vec::from_iter(clients.flat_map(|(stack, it)| self.logins_of(stack, it)));
        all.sort();
        all.dedup_by_key(|it| (it.database.clone(), it.user.clone()));
        if all.is_empty() { Vec::from_iter(self.own_login()) } else { all }
    }

    fn own_login(&self) -> Option<Login> {
        let is_set =
            |name: &String| [name.clone(), format!("{name}_FILE")].iter().any(|it| self.service.variable(it).is_some());
        let (prefixes, administrator) = match self.engine {
            Engine::Postgres => (["POSTGRES"; 2], "postgres"),
            _ => (["MARIADB", "MYSQL"], "root"),
        };
        let find = |ending: &str| prefixes.map(|it| format!("{it}_{ending}")).into_iter().find(is_set);
        let user = find("USER").map_or(Some(administrator), |name| self.service.variable(&name))?;
        let variable =
            find(if user == "root" && self.engine != Engine::Postgres { "ROOT_PASSWORD" } else { "PASSWORD" });
        Some(Login {
            database: self.database()?.to_owned(),
            user: user.to_owned(),
            variable: variable.unwrap_or_default(),
            stack: Vec::new(),
        })
    }

    fn logins_of(&self, stack: &Stack, client: &Service) -> Vec<Login> {
        let shares_network =
            client.networks.iter().any(|it| self.service.networks.iter().any(|own| own.name == it.name));
        let is_server = |address: &str| {
            let host = address.split(':').next().unwrap_or_default();
            let is_near =
                std::ptr::eq(stack, self.stack) || shares_network && !stack.services.iter().any(|it| it.name == host);
            self.stack.is_container(self.service, host) || host == self.service.name && is_near
        };
        let login = |database: &str, user: &str, variable: &str| Login {
            database: database.to_owned(),
            user: user.to_owned(),
            variable: format!("{}/{variable}", client.name),
            stack: stack.options(),
        };
        let of_variable = |(name, value): (&String, &String)| {
            if let Some((_, address)) = value.split_once("://") {
                let (account, place) = address.rsplit_once('@')?;
                let ((host, database), (user, _)) =
                    (place.split('?').next()?.split_once('/')?, account.split_once(':')?);
                return (is_server(host) && !database.is_empty()).then(|| login(database, user, name));
            }
            let prefix = &name[..name.to_ascii_uppercase().rfind("HOST").filter(|_| is_server(value))?];
            let beside = |endings: &[&str]| {
                let fits = |name: &str| {
                    name.strip_prefix(prefix).is_some_and(|rest| endings.contains(&&*rest.to_ascii_uppercase()))
                };
                client.environment.iter().find(|(name, value)| fits(name) && !value.is_empty())
            };
            let database = beside(&["NAME", "DB", "DBNAME", "DATABASE", "DATABASE_NAME", "DB_NAME"])?.1;
            match (beside(&["USER", "USERNAME"]), beside(&["PASSWORD", "PASS", "PASSWD", "PWD"])) {
                (Some(user), Some(password)) => Some(login(database, user.1, password.0)),
                (user, _) => {
                    let own = self.own_login().filter(|it| user.is_none_or(|user| *user.1 == it.user));
                    let unknown = || login(database, user.map_or("its user", |it| it.1), "");
                    Some(own.map_or_else(unknown, |it| Login { database: database.clone(), ..it }))
                }
            }
        };
        client.environment.iter().filter_map(of_variable).collect()
    }
}
