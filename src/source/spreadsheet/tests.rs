//! Tests of the spreadsheet reader.

use rstest::rstest;

use super::*;
use crate::core::model::resources::format_values;

const HEADER: &str =
    "Namespace;Kind;Name;Container;Current memory limit (MiB);New CPU request (millicores);New memory limit (MiB)";

fn values(content: &str) -> Result<Vec<String>, String> {
    let loaded = read("a.csv", content, "default").unwrap().map_err(|error| error.text)?;
    Ok(loaded
        .iter()
        .map(|one| format!("{} {}", one.recommendation.workload, format_values(one.recommendation.containers())))
        .collect())
}

#[rstest]
#[case::plain("512;250;1024", "requests.cpu 250m, limits.memory 1Gi")]
#[case::an_empty_cell("512;;1024", "limits.memory 1Gi")]
#[case::quantities("512;250m;1,5 GiB", "requests.cpu 250m, limits.memory 1536Mi")]
#[case::a_formulas_result("512;287,5;460,8", "requests.cpu 288m, limits.memory 461Mi")]
#[case::two_decimals("512,00;250,00;1.024,00", "requests.cpu 250m, limits.memory 1Gi")]
#[case::thousands_as_in_the_other_columns("2.048;1.500;1.024", "requests.cpu 1500m, limits.memory 1Gi")]
#[case::thousands_with_a_space("512;1\u{a0}500;", "requests.cpu 1500m")]
fn a_cell_is_read_in_any_language(#[case] cells: &str, #[case] want: &str) {
    let content = format!("{HEADER}\nshop;Deployment;web;app;{cells}\n");
    assert_eq!(values(&content), Ok(vec![format!("deployment/web app: {want}")]));
}

#[rstest]
#[case::thousands_or_decimals("512;1.500;", "row 2, column F")]
#[case::cores("512;0,5;", "row 2, column F")]
#[case::gibibytes("512;;2", "row 2, column G")]
#[case::bytes("512;;268435456", "row 2, column G")]
#[case::rounded("512;;1E+03", "row 2, column G")]
#[case::decimals_or_thousands_of_gibibytes("2.048;;1.250Gi", "row 2, column G")]
#[case::millions_of_cores("512;250M;", "row 2, column F")]
#[case::a_fraction_of_a_millicore("512;0,25m;", "row 2, column F")]
#[case::only_a_namespace_and_a_name("512;250;\nshop;;api;;512;300;", "row 3, column B")]
#[case::an_unclosed_quote("512;250;;\"ask Bo\nshop;Deployment;api;app;512;300;", "row 2: a quotation mark")]
#[case::a_date("512;01.05.2027;", "row 2, column F")]
#[case::an_error("512;#REF!;", "row 2, column F")]
#[case::twice("512;250;\nshop;Deployment;web;app;512;300;", "row 3")]
#[case::no_container("512;250;\nshop;Deployment;api;;512;300;", "row 3, column D")]
fn a_doubt_names_its_cell(#[case] cells: &str, #[case] want: &str) {
    let error = values(&format!("{HEADER}\nshop;Deployment;web;app;{cells}\n")).unwrap_err();
    assert!(error.starts_with(want), "{error}");
}

#[rstest]
#[case::a_ratio("Current cost;New CPU request (millicores)", "1.125;120.375", "row 2, column F")]
#[case::gibibytes("Used memory (MiB);New memory request (GiB)", "1.074;1.250", "row 2, column F")]
#[case::a_mistyped_title("New CPU request (millicores);New memory requests (MiB)", "250;512", "column F is")]
fn edited_columns_are_not_misread(#[case] titles: &str, #[case] cells: &str, #[case] want: &str) {
    let error =
        values(&format!("Namespace;Kind;Name;Container;{titles}\nshop;Deployment;web;app;{cells}\n")).unwrap_err();
    assert!(error.starts_with(want), "{error}");
}

#[rstest]
fn a_saved_spreadsheet_may_have_more_than_the_table(
    #[values(",", ";", "\t")] separator: &str,
    #[values("\n", "\r\n", "\r")] end: &str,
) {
    let rows = [
        "Week 3;;;;;",
        "",
        "Owner;new cpu request (millicores);Container;Name;Kind;Namespace",
        "\"Ana, Bo\";250;app;web;Deployment;shop",
        ";;;;;",
        "Ana;;app;api;Deployment;shop",
        "Bo;30;app;report;CronJob;shop",
        "Total;280;;;;",
    ];
    let want = ["deployment/web app: requests.cpu 250m", "cronjob/report app: requests.cpu 30m"];
    assert_eq!(values(&rows.join(end).replace(';', separator)).unwrap(), want);
}
