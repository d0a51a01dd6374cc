//! The syntax of `[repositories.NAME]`.

use serde_json::json;

use super::input::secret_source;
use super::node::{Entry, Spanned};
use super::table::table;
use super::value_type::ValueType;
use super::values::{ANY, Bool, RequiredStr, Str, read_entries};
use crate::plan::InputFrom;

table! {
    /// A repository of backups.
    struct Repository("a repository") {
        /// Its address, as restic takes it.
        address: Option<Spanned<String>> = RequiredStr("such as \"sftp:backup@vault:/srv/restic\""),
        /// The source of the input `password`, in the runs that use it.
        password: Option<InputFrom> = secret_source(),
        /// The source of each further variable for restic, such as AWS_ACCESS_KEY_ID.
        env: Vec<Entry<InputFrom>> = variables(),
        /// The repository of which it is the second copy.
        copy_of: Option<Spanned<String>> = Str,
        /// The host that has this SFTP repository on its disk. Steps there use its folder directly.
        host: Option<Spanned<String>> = Str,
        /// True if it's in another building.
        off_site: bool = Bool,
    }
}

fn variables() -> impl ValueType<Output = Vec<Entry<InputFrom>>> {
    ANY.and_then(|field, _| read_entries(field, &secret_source(), |_| true))
        .with_schema(|| json!({ "type": "object", "additionalProperties": secret_source().schema() }))
}
