//! `shoal store`: lists buckets and keys, and reads, sets, deletes and copies values.

use std::{
    fs::File,
    io::{self, IsTerminal, Read},
    path::{Path, PathBuf},
    time::Duration,
};

use api::v1::{KeyQuery, KeyView};
use clap::{Args, Subcommand};
use model::{data_parts::counted, store::BucketId};
use storage::limits::VALUE_BYTES_MAX;

use super::{
    announce, provider_check,
    store_copy::{self, CopyArgs},
    store_objects,
    unknown_data::{self, AdoptArgs, DiscardArgs},
};
use crate::{
    commands::output_args::ListOutputArgs,
    failure::{Exit, Failure, Outcome, io_error_text},
    input::confirm::require_confirmation,
    output::{
        age::{self, parse_span},
        format::{Listing, values},
        sanitize::{sanitize, sanitize_line},
        stores as views,
        views::TableShape,
    },
    session::Session,
};

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct StoreArgs {
    #[command(subcommand)]
    what: StoreCommand,
}

const EXAMPLES: &str = "A Store is created by `shoal apply`; `shoal explain store` shows its fields.

Examples:
  shoal store ls                                   all buckets, and how full they are
  shoal store ls shop/carts --prefix user/         keys
  shoal store set shop/carts user/7 '{\"items\": 2}' --ttl 1h
  shoal store set shop/images logo < logo.png
  shoal store get shop/carts user/7
  shoal store rm shop/carts user/7
  shoal store copy shop shop-db --follow           move to a store with a `provider`";

#[derive(Debug, Subcommand)]
enum StoreCommand {
    /// List buckets, or the keys of a bucket.
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Print the value of a key. Output to a file or a pipe is the exact bytes.
    Get {
        #[arg(value_name = "STORE/BUCKET")]
        bucket: String,
        key: String,
    },
    /// Set a key.
    #[command(visible_alias = "put")]
    Set(SetArgs),
    /// Delete keys.
    #[command(visible_alias = "remove")]
    Rm {
        #[arg(value_name = "STORE/BUCKET")]
        bucket: String,
        #[arg(value_name = "KEY", required_unless_present = "all")]
        keys: Vec<String>,
        /// Delete all keys of the bucket.
        #[arg(long, conflicts_with = "keys")]
        all: bool,
        /// With --all: do not ask for confirmation; required without a terminal.
        #[arg(short, long)]
        yes: bool,
    },
    /// Copy all keys to another store or bucket, keeping their remaining TTL.
    Copy(CopyArgs),
    /// List data of stores and queues that is kept although nothing declares it.
    Unknown {
        #[command(flatten)]
        output: ListOutputArgs,
    },
    /// After a restore or a rebuild: take over stored data of stores and queues. Deletes nothing.
    Adopt(AdoptArgs),
    /// Delete unknown data.
    Discard(DiscardArgs),
}

#[derive(Debug, Args)]
struct ListArgs {
    /// The buckets of a store, or the keys of a bucket [default: all buckets].
    #[arg(value_name = "STORE[/BUCKET]")]
    target: Option<String>,
    /// Only keys that begin with this.
    #[arg(long, requires = "target")]
    prefix: Option<String>,
    /// Include the values in `-o json` and `-o yaml`.
    #[arg(long, requires = "target")]
    values: bool,
    /// All namespaces.
    #[arg(short = 'A', long, conflicts_with = "target")]
    all_namespaces: bool,
    #[command(flatten)]
    output: ListOutputArgs,
}

#[derive(Debug, Args)]
struct SetArgs {
    #[arg(value_name = "STORE/BUCKET")]
    bucket: String,
    key: String,
    /// The value [default: standard input, byte for byte].
    #[arg(allow_negative_numbers = true)]
    value: Option<String>,
    /// Read the value from a file.
    #[arg(long, value_name = "FILE", conflicts_with = "value")]
    from_file: Option<PathBuf>,
    /// Delete the key after this time, or after the `ttl` of the bucket if that is shorter.
    #[arg(long, value_name = "TIME", value_parser = parse_span)]
    ttl: Option<Duration>,
}

impl StoreArgs {
    pub fn is_non_mutating(&self) -> bool {
        matches!(self.what, StoreCommand::Ls(_) | StoreCommand::Get { .. } | StoreCommand::Unknown { .. })
    }
}

pub async fn run(args: StoreArgs, session: &Session) -> Outcome {
    match args.what {
        StoreCommand::Ls(args) => match args.target.as_deref().filter(|target| target.contains('/')) {
            Some(bucket) => list_keys(&parse_bucket(bucket, session)?, &args, session).await,
            None => list_buckets(&args, session).await,
        },
        StoreCommand::Get { bucket, key } => {
            let bucket = parse_bucket(&bucket, session)?;
            let value = session.client().await?.get_key(&bucket, checked(&key)?).await?;
            if io::stdout().is_terminal() {
                session.terminal.print(sanitize(String::from_utf8_lossy(&value).trim_end_matches('\n')));
            } else {
                session.terminal.print_bytes(&value);
            }
            Ok(Exit::Done)
        }
        StoreCommand::Set(args) => {
            let bucket = parse_bucket(&args.bucket, session)?;
            let value = read_input(("value", VALUE_BYTES_MAX), args.value.as_deref(), args.from_file.as_deref())?;
            session.client().await?.set_key(&bucket, checked(&args.key)?, value, args.ttl.map(age::millis)).await?;
            session.terminal.print(format!("{bucket}: `{}` set", sanitize_line(&args.key)));
            Ok(Exit::Done)
        }
        StoreCommand::Rm { bucket, all: true, yes, .. } => {
            let bucket = parse_bucket(&bucket, session)?;
            let buckets = async { Ok(session.client().await?.store(&bucket.store).await?.buckets) };
            let buckets = announce::look_up(buckets, yes, &session.terminal).await?;
            if let Some(known) = buckets.iter().find(|known| known.name == bucket.bucket && known.keys != Some(0)) {
                session.terminal.eprint(format!("{bucket} holds {}", counted(known.keys, "key")));
            }
            require_confirmation(
                &session.terminal,
                yes,
                &format!("the keys of {bucket} are not deleted"),
                &format!("Delete all keys of {bucket}?"),
            )?;
            let keys = session.client().await?.clear_bucket(&bucket).await?;
            session.terminal.print(format!("{bucket}: {keys} {} deleted", if keys == 1 { "key" } else { "keys" }));
            Ok(Exit::Done)
        }
        StoreCommand::Copy(args) => store_copy::run(args, session).await,
        StoreCommand::Unknown { output } => unknown_data::list(&output, session).await,
        StoreCommand::Adopt(args) => unknown_data::adopt(args, session).await,
        StoreCommand::Discard(args) => unknown_data::discard(args, session).await,
        StoreCommand::Rm { bucket, keys, .. } => delete_keys(&parse_bucket(&bucket, session)?, &keys, session).await,
    }
}

async fn list_buckets(args: &ListArgs, session: &Session) -> Outcome {
    if args.prefix.is_some() || args.values {
        return Err(Failure::usage("--prefix and --values are for the keys of a bucket", "write STORE/BUCKET"));
    }
    let stores = match &args.target {
        Some(name) => vec![store_objects::find(name, session).await?],
        None => session.client().await?.stores((!args.all_namespaces).then(|| session.namespace()).as_ref()).await?.items,
    };
    let buckets = stores.iter().flat_map(|store| store.buckets.iter().map(move |bucket| (store, bucket)));
    let (names, objects) = buckets
        .map(|(store, bucket)| {
            let mut object = serde_json::json!(bucket);
            object["store"] = store.name.as_str().into();
            object["namespace"] = store.namespace.as_str().into();
            (format!("{}/{}", store.name, bucket.name), object)
        })
        .unzip();
    provider_check::note_trouble(stores.iter().filter_map(|store| store.provider.as_ref()).collect(), session).await;
    let table = views::buckets(&stores, TableShape { namespaces: args.all_namespaces, ..args.output.shape() });
    args.output.print(
        &Listing { table, objects, names, single: false },
        "no stores; `shoal explain store` shows how to declare one",
        session,
    )
}

async fn list_keys(bucket: &BucketId, args: &ListArgs, session: &Session) -> Outcome {
    let mut query = KeyQuery { prefix: args.prefix.clone(), values: args.values.then_some(true), ..KeyQuery::default() };
    let mut keys: Vec<KeyView> = Vec::new();
    loop {
        let page = session.client().await?.keys(bucket, &query).await?;
        keys.extend(page.items);
        query.cursor = page.cursor;
        if query.cursor.is_none() {
            break;
        }
    }
    let names = keys.iter().map(|key| sanitize_line(&key.key)).collect();
    let listing = Listing { table: views::keys(&keys, age::now()), objects: values(&keys), names, single: false };
    args.output.print(&listing, &format!("no {}keys in {bucket}", if args.prefix.is_some() { "such " } else { "" }), session)
}

/// A missing key does not keep the others from being deleted.
async fn delete_keys(bucket: &BucketId, keys: &[String], session: &Session) -> Outcome {
    let terminal = &session.terminal;
    let mut exit = Exit::Done;
    for key in keys {
        match session.client().await?.delete_key(bucket, checked(key)?).await.map_err(Failure::from) {
            Ok(()) => terminal.print(format!("{bucket}: `{}` deleted", sanitize_line(key))),
            Err(failure) if failure.exit == Exit::NotFound => {
                terminal.eprint(failure.render(terminal.err_color));
                exit = failure.exit;
            }
            Err(failure) => return Err(failure),
        }
    }
    Ok(exit)
}

fn parse_bucket(text: &str, session: &Session) -> Result<BucketId, Failure> {
    BucketId::parse(text, &session.namespace()).map_err(|error| Failure::usage(error.to_string(), "`shoal store ls` lists the buckets"))
}

fn checked(key: &str) -> Result<&str, Failure> {
    storage::check_key(key).map(|()| key).map_err(|error| Failure::usage(error.to_string(), ""))
}

/// Reads `what`, of at most `bytes_max`, from an argument, a file or standard input.
pub(super) fn read_input((what, bytes_max): (&str, usize), text: Option<&str>, file: Option<&Path>) -> Result<Vec<u8>, Failure> {
    let unreadable =
        |from: &str, error| Failure::new(Exit::Error, format!("cannot read the {what} from {from}: {}", io_error_text(&error)), "");
    let mut value = Vec::new();
    let mut read = |from: &mut dyn Read| from.take(bytes_max as u64 + 1).read_to_end(&mut value);
    match (text, file) {
        (Some(text), _) => return Ok(text.into()),
        (None, Some(path)) => {
            File::open(path).and_then(|mut file| read(&mut file)).map_err(|error| unreadable(&path.display().to_string(), error))?
        }
        (None, None) if io::stdin().is_terminal() => {
            return Err(Failure::usage(format!("no {what} was given"), "write it as the last argument, pipe it in, or use --from-file"));
        }
        (None, None) => read(&mut io::stdin()).map_err(|error| unreadable("standard input", error))?,
    };
    if value.len() > bytes_max {
        return Err(Failure::new(Exit::Error, format!("a {what} can have at most {bytes_max} bytes"), "split the data into several parts"));
    }
    Ok(value)
}
