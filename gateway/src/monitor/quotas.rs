//! The gauges of the fullest quotas. They name paths, so they are made for each scrape of the superuser.

use cairn_client::DirectoryUsage;
use cairn_daemon::telemetry::Metrics as Registry;

/// In the OpenMetrics text format, with its last line. `None` says that the quotas could not be read.
pub(crate) fn render(directories: Option<&[DirectoryUsage]>) -> String {
    let registry = Registry::new("quota");
    let readable = registry.gauge(
        "readable",
        "",
        "0 if the scrape's token was refused or the cluster did not answer",
    );
    readable.set(directories.is_some().into());
    let space = [
        registry.gauges(
            "space_used",
            "bytes",
            "Bytes with replicas that count against a space quota, by path",
        ),
        registry.gauges("space_limit", "bytes", "The space quota, by path"),
    ];
    let names = [
        registry.gauges(
            "names_used",
            "",
            "Names that count against a name quota, by path",
        ),
        registry.gauges("names_limit", "", "The name quota, by path"),
    ];
    for it in directories.unwrap_or_default() {
        let label = [("path", escaped(&it.path))];
        for (gauges, used, limit) in [
            (&space, it.totals.used_space(), it.quota.space),
            (&names, it.totals.used_names(), it.quota.names),
        ] {
            for (gauge, value) in gauges
                .iter()
                .zip(limit.into_iter().flat_map(|it| [used, it]))
            {
                gauge.get_or_create(&label).set(value.cast_signed());
            }
        }
    }
    registry.render()
}

/// The encoder writes a label's value as it is, and users choose the names of directories.
fn escaped(path: &[u8]) -> String {
    const SPECIAL: &percent_encoding::AsciiSet =
        &percent_encoding::CONTROLS.add(b'"').add(b'\\').add(b'%');
    percent_encoding::percent_encode(path, SPECIAL).to_string()
}
