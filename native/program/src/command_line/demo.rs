//! The arguments of `raft-kv demo`.

use clap::Args;
use std::path::PathBuf;

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-kv demo                          # a new cluster, whose data is deleted at the end
  raft-kv demo --dir demo               # keep the data, and continue with it the next time
  raft-kv demo --ports 9001,9002,9003

Each node is a process of its own. If you kill one, the demo prints the command that starts it
again. All nodes stop with the demo, also those that you have started again.

If there is a display, the page opens in the browser that BROWSER names, or in the desktop's
default. Set BROWSER to an empty string to prevent that.";

/// The arguments of `raft-kv demo`.
///
/// No flag has the name of a node's flag, so the settings of a real node never apply to a demo.
#[derive(Clone, Debug, Args)]
pub struct DemoArgs {
    /// The directory for the nodes' data [default: a temporary one]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// The nodes' ports on localhost, one for each node
    #[arg(long, value_name = "PORT,...", value_delimiter = ',', default_value = "8001,8002,8003")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    pub ports: Vec<u16>,
    /// Serve the page from this directory, once that exists, instead of the embedded one
    #[arg(long, hide = true, value_name = "DIR")]
    pub page_dir: Option<PathBuf>,
}
