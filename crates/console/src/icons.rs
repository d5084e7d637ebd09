//! Icons, each one stroked path on a grid of 16 by 16.

use maud::{Output, ToHtml, html};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Icon {
    Alert,
    Audit,
    Brokers,
    Check,
    Clients,
    Cost,
    Empty,
    Groups,
    Info,
    Leave,
    Overview,
    Plus,
    Quotas,
    Rights,
    Schemas,
    Search,
    Send,
    Theme,
    Topics,
    Transactions,
    Trash,
    User,
}

impl ToHtml for Icon {
    fn append_html_to(&self, output: &mut Output) {
        let path = match self {
            Icon::Alert => "M8 2l6.5 11.5h-13zM8 6.5v3M8 11.5v.01",
            Icon::Audit => "M3.25 1.75h9.5v12.5h-9.5zM5.75 5h4.5M5.75 8h4.5M5.75 11h2.5",
            Icon::Brokers => "M2.25 2.5h11.5v4.5h-11.5zM2.25 9h11.5v4.5h-11.5zM4.75 4.75v.01M4.75 11.25v.01",
            Icon::Check => "M8 1.75a6.25 6.25 0 1 0 .01 0M5.3 8.2l1.9 1.9 3.5-4",
            Icon::Clients => "M3 3.25h10v7h-10zM1.5 12.75h13",
            Icon::Cost => "M8 1.75v12.5M11.25 4h-4.25a2 2 0 0 0 0 4h2a2 2 0 0 1 0 4h-4.5",
            Icon::Empty => "M1.75 9l2-6h8.5l2 6v4h-12.5zM1.75 9h3.5l1 1.75h3.5l1-1.75h3.5",
            Icon::Groups => {
                "M6 2.75a2.25 2.25 0 1 0 .01 0M1.75 13.5a4.25 4 0 0 1 8.5 0M10.5 3a2.2 2.2 0 0 1 0 4.1M12 9.9a4 4 0 0 1 2.25 3.6"
            }
            Icon::Info => "M8 1.75a6.25 6.25 0 1 0 .01 0M8 7.5v3.5M8 5v.01",
            Icon::Leave => "M6.5 2.5h-4v11h4M10.5 5l3 3-3 3M13.5 8h-7.5",
            Icon::Overview => {
                "M2.25 2.25h4.5v6h-4.5zM9.25 2.25h4.5v3h-4.5zM9.25 7.75h4.5v6h-4.5zM2.25 10.75h4.5v3h-4.5z"
            }
            Icon::Plus => "M8 3v10M3 8h10",
            Icon::Quotas => "M3.2 13a6.25 6.25 0 1 1 9.6 0M8 9.5l2.75-3.25",
            Icon::Rights => {
                "M8 1.75l5.25 2v4c0 3.2-2.2 5.4-5.25 6.5c-3.05-1.1-5.25-3.3-5.25-6.5v-4zM6 7.9l1.5 1.5 2.6-3"
            }
            Icon::Schemas => {
                "M6 2.25c-3.5 0-.5 5.75-3.75 5.75c3.25 0 .25 5.75 3.75 5.75M10 2.25c3.5 0 .5 5.75 3.75 5.75c-3.25 0-.25 5.75-3.75 5.75"
            }
            Icon::Search => "M7 2.5a4.5 4.5 0 1 0 .01 0M10.3 10.3l3.4 3.4",
            Icon::Send => "M14 2l-12 4.5 5 2.5 2.5 5zM14 2l-7 7",
            Icon::Theme => "M13.75 9.5a6 6 0 1 1-7.25-7.25a5.2 5.2 0 0 0 7.25 7.25z",
            Icon::Topics => "M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3",
            Icon::Transactions => "M2.5 5h11l-2.75-2.75M13.5 11h-11l2.75 2.75",
            Icon::Trash => "M2.5 4.25h11M6 4v-2h4v2M4 4.5l.6 9.25h6.8l.6-9.25",
            Icon::User => "M8 2.25a2.75 2.75 0 1 0 .01 0M3 14a5 4 0 0 1 10 0",
        };
        output.push(html! { svg.icon viewBox="0 0 16 16" aria-hidden="true" { path d=(path) {} } });
    }
}
