//! The flags of `tribunal node` for its log and metrics.

use clap::Args;
use tribunal_store::real::{LogFormat, LogLevel, Logging};

#[derive(Clone, Debug, Args)]
pub(super) struct MonitoringFlags {
    /// Minimum level to log: trace, debug, info, warn or error
    #[arg(long, default_value = "info", value_name = "LEVEL")]
    log_level: LogLevel,
    /// Log format: console or json [default: console, or json with --logger zap]
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<LogFormat>,
    /// Where to write the log: stderr, stdout, or paths of files
    #[arg(long, value_delimiter = ',', default_value = "stderr", value_name = "OUTPUTS")]
    log_outputs: Vec<String>,
    /// etcd's older flag for the log format: zap selects json, and capnslog selects console
    #[arg(long, value_parser = ["zap", "capnslog"], value_name = "NAME")]
    logger: Option<String>,
    /// Detail of /metrics; basic omits the durations of gRPC requests
    #[arg(long, default_value = "extensive", value_parser = ["basic", "extensive"], value_name = "DETAIL")]
    metrics: String,
}

impl MonitoringFlags {
    pub(crate) fn logging(&self) -> Logging {
        let implied = match self.logger.as_deref() {
            Some("zap") => LogFormat::Json,
            _ => LogFormat::Console,
        };
        Logging::default()
            .level(self.log_level)
            .format(self.log_format.unwrap_or(implied))
            .outputs(self.log_outputs.clone())
    }

    pub(crate) fn has_basic_metrics(&self) -> bool {
        self.metrics == "basic"
    }
}
