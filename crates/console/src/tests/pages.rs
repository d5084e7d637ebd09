//! What all pages get from the frame, from lists and from forms.

use super::*;
use crate::listing::Listing;
use crate::page::Failure;
use crate::table::Table;

pub(super) fn routes() -> Router {
    let refuse = async || Failure::forbidden("<i>No.");
    Router::new()
        .route("/list", get(list))
        .route("/finding", get(finding))
        .route("/forms", get(forms))
        .route("/part", get(async |visit: Visit| html! { template { (visit.query.text("name")) } }))
        .route("/forms/first", post(refuse))
        .route("/forms/second", post(refuse))
}

/// The items 0 to 119, whose sizes are those numbers in another order.
async fn list(visit: Visit) -> Page {
    let items = (0..120).map(|number| (format!("item-{number}"), number * 7 % 120)).collect();
    let mut listing = Listing::new(Table::new(&visit, ["Name", "#Size"]), items, |(name, _)| name.clone());
    listing.sort(|(name, size): &(String, i64)| [name.as_str().into(), (*size).into()]);
    let rows = html! { @for (name, size) in listing.shown() { tr { td { (name) } td.size { (size) } } } };
    Page::new(Section::Topics, "List", listing.render("items", "", rows))
}

async fn forms(visit: Visit) -> Result<Page, Failure> {
    let form =
        |path: &str| visit.post(path, html! { input name="text" value=(visit.typed(path).text("text")); });
    let body = html! { (form("/forms/first")) (form("/forms/second")) };
    Ok(Page::new(Section::Topics, visit.query.required("name")?, body).refresh(1))
}

async fn finding(visit: Visit) -> maud::Html {
    use ottla_admin::why::{Cause, Finding};
    let mut finding = Finding::new(Cause::StandsStill, String::new(), Vec::new(), "Run:\n`this`".to_owned());
    finding.record = Some((ottla_client_sdk::TopicPartition::new("t", 2), 5));
    crate::why::findings(&visit, Some("a&b"), &[finding])
}

/// What stands between each `start` and the next `end`.
pub(super) fn between<'a>(text: &'a str, start: &str, end: &str) -> Vec<&'a str> {
    text.split(start).skip(1).map(|rest| rest.split(end).next().unwrap()).collect()
}

fn sizes(page: &str) -> Vec<i64> {
    between(page, "class=\"size\">", "<").into_iter().map(|size| size.parse().unwrap()).collect()
}

impl Browser {
    pub(super) async fn follow(&mut self, page: &str, label: &str) -> String {
        let before = page.split_once(&format!("\">{label}</a>")).expect(page).0;
        self.get(&before.rsplit_once("href=\".").unwrap().1.replace("&amp;", "&")).await.body
    }
}

#[tokio::test]
async fn a_list_is_sorted_across_its_pages_and_keeps_its_search() {
    let mut browser = Browser::of(Admission::Open, false).await;
    let last = browser.get("/list?page=3").await.body;
    let first = browser.follow(&last, "Size").await;
    assert_eq!(sizes(&first), (70..120).rev().collect::<Vec<_>>());
    assert!(first.contains("aria-sort=\"descending\"") && first.contains("name=\"sort\" value=\"-size\""));
    let second = browser.follow(&first, "Next").await;
    assert_eq!(sizes(&second), (20..70).rev().collect::<Vec<_>>());
    assert_eq!(sizes(&browser.follow(&second, "Size").await), (0..50).collect::<Vec<_>>());

    let found = browser.get("/list?q=ITEM-10").await.body;
    assert_eq!(sizes(&browser.follow(&found, "Size").await), [114, 107, 100, 70, 43, 36, 29, 22, 15, 8, 1]);
}

#[tokio::test]
async fn a_refused_form_comes_back_with_what_was_typed() {
    let mut browser = Browser::of(Admission::Open, false).await;
    let (form, page) = (browser.form().await, browser.get("/forms?name=a%26b").await.body);
    let from =
        serde_urlencoded::to_string([("from_page", between(&page, "name=\"from_page\" value=\"", "\"")[1])]);
    let sent = format!("{form}&{}&text=%22typed", from.unwrap());
    let answer = browser.send("POST", "/forms/second", &[], &sent).await;
    assert_eq!(answer.status, 403);
    assert!(answer.body.contains("<h1>a&amp;b</h1>") && !answer.body.contains("data-refresh"));
    let forms = between(&answer.body, "<form class=\"form\"", "</form>");
    assert!(forms[0].contains("name=\"text\" value=\"\"") && forms[0].contains("action=\"../forms/first\""));
    assert!(forms[1].contains("value=\"&quot;typed\"") && forms[1].contains("&lt;i&gt;No."));
    assert_eq!(answer.body.matches("No.").count(), 1);
}

#[tokio::test]
async fn a_refusal_is_told_also_without_its_form() {
    let mut browser = Browser::of(Admission::Open, false).await;
    let form = browser.form().await;
    for (from, title) in [
        ("/list", "List"),
        ("", "Not allowed"),
        ("/forms", "Not allowed"),
        ("/change", "Not allowed"),
        ("/a+b", "Not allowed"),
        ("list", "Not allowed"),
    ] {
        let answer = browser.send("POST", "/forms/first", &[], &format!("{form}&from_page={from}")).await;
        assert_eq!((answer.status, between(&answer.body, "<h1>", "<")), (403, vec![title]), "{from}");
        assert!(answer.body.contains("&lt;i&gt;No."), "{from}");
    }
    assert_eq!(browser.entered(), 0);
}

#[tokio::test]
async fn users_text_cannot_reverse_a_page_or_a_part_that_a_script_fetches() {
    let mut browser = Browser::of(Admission::Open, false).await;
    let (name, shown) = ("a%E2%80%AEb", "a<span class=\"escape\">\\u{202e}</span>b");
    for path in ["/forms", "/part"] {
        let page = browser.get(&format!("{path}?name={name}")).await.body;
        assert!(page.contains(shown) && !page.contains('\u{202e}'), "{page}");
    }
    let sent = format!("{}&from_page=/forms?name=n&text={name}", browser.form().await);
    let again = browser.send("POST", "/forms/first", &[], &sent).await.body;
    assert!(again.contains("name=\"text\" value=\"a\u{202e}b\""), "{again}");
}

#[tokio::test]
async fn a_cluster_without_a_history_has_no_clients() {
    let mut browser = Browser::of(Admission::Open, false).await;
    for path in ["/clients", "/client?id=a"] {
        let page = browser.get(path).await.body;
        assert!(page.contains("Not available on this cluster"), "{page}");
    }
}

#[tokio::test]
async fn only_those_who_are_let_in_see_the_name_of_the_cluster() {
    let mut browser = Browser::of(token(), false).await;
    assert!(!browser.get("/").await.body.contains("shop"));
    browser.get("/?token=secret").await;
    assert_eq!(between(&browser.get("/").await.body, "<strong class=\"clip\">", "<"), ["&lt;b&gt;shop"]);
}

#[tokio::test]
async fn a_finding_offers_to_show_its_record_and_to_skip_it_unless_the_console_is_read_only() {
    let links =
        ["/record/next?topic=t&partition=2&offset=5", "/group/skip?name=a%26b&topic=t&partition=2&offset=5"];
    for (read_only, expected) in [(false, &links[..]), (true, &links[..1])] {
        let page =
            Browser::of(Admission::Open, read_only).await.get("/finding").await.body.replace("&amp;", "&");
        assert_eq!(between(&page, "href=\".", "\""), expected);
        assert!(page.contains("Run:<br><code>this</code>"), "{page}");
    }
}
