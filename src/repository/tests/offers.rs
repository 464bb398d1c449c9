//! One answer serves several workloads, and is saved for all of them.

use rstest::rstest;

use super::*;

const SERVICES: [&str; 3] = ["cart", "mail", "web"];

/// Each service has a file at `layout` for each of two environments. `namespace` may depend on the service too.
fn services(layout: &str, namespace: &str) -> (WorkTree, Vec<SourceQuery>) {
    let mut tree = WorkTree::new(&[]).without_tools();
    let mut queries = Vec::new();
    for name in SERVICES {
        let is_values = layout.contains("values");
        let text = |site: &str| {
            let manifest =
                WEB.replace("web", name).replace("image: log", &format!("image: log\n        args: [{site}]"));
            if is_values { format!("site: {site}\n") } else { manifest }
        };
        for site in ["prod", "test"] {
            tree.put(&layout.replace("NAME", name).replace("SITE", site), &text(site));
        }

        let namespace = namespace.replace("NAME", name);
        let mut live =
            LiveSource { cluster: "eu".into(), namespace_uid: Some(format!("{namespace}-uid")), ..tree.live.clone() };
        if is_values {
            live.workload["metadata"]["annotations"]["meta.helm.sh/release-name"] = json!(name);
            live.release = Some(json!({"config": json_documents(&text("prod")).pop()}));
        } else {
            live.workload = json_documents(&text("prod")).remove(0);
        }
        let workload = WorkloadRef { kind: WorkloadKind::Deployment, namespace, name: name.into() };
        queries.push(SourceQuery { workload, live, options: PlacementOptions::default() });
    }
    (tree, queries)
}

fn source_of(repository: &Repository, query: &SourceQuery) -> Result<String, PlacementError> {
    let subject = repository.subject(&query.workload, &query.live);
    let sought = Sought { subject, desired: &ContainerResources::new(), accepts_twins: false };
    Ok(identify(sought, repository.snapshot(), &Naming::default())?.pipeline.label())
}

fn offers_for(repository: &Repository, queries: &[SourceQuery]) -> Vec<Offer> {
    let questions = queries.iter().map(|query| match source_of(repository, query) {
        Err(PlacementError::UnknownSource(question)) => *question,
        other => panic!("{other:?}"),
    });
    identify::offers::offers(&questions.collect::<Vec<_>>().iter().collect::<Vec<_>>())
}

#[rstest]
#[case::a_directory("SITE/xNAME.yaml", "shop", "prod")]
#[case::a_folder_for_each("apps/NAME/SITE.yaml", "shop", "apps/{name}/prod.yaml")]
#[case::a_namespace_for_each("apps/NAME/SITE.yaml", "team-NAME", "apps/{name}/prod.yaml")]
#[case::a_values_file_for_each("apps/NAME/values-SITE.yaml", "shop", "apps/{name}/values-prod.yaml")]
#[case::a_release_in_each_namespace("values/SITE/NAME.yaml", "team-NAME", "values/prod/{name}.yaml")]
fn one_answer_serves_all_services_and_every_user(#[case] layout: &str, #[case] namespace: &str, #[case] want: &str) {
    let (tree, mut queries) = services(layout, namespace);
    let mut repository = tree.request().0;

    let offers = offers_for(&repository, &queries);
    let answers =
        offers.iter().map(|offer| (offer.answer.to_string(), offer.covered.len(), offer.refuted_by.is_some()));
    assert_eq!(answers.collect::<Vec<_>>(), [(want.to_owned(), 3, false), (want.replace("prod", "test"), 3, true)]);

    let mut config = repository.config().unwrap();
    for query in &queries {
        let options = PlacementOptions { naming: offers[0].answer.naming(), ..PlacementOptions::default() };
        repository.declare(&mut config, &SourceQuery { options, ..query.clone() }, true);
    }
    assert_eq!(
        config.overlays.len() + config.releases.len(),
        if namespace == "shop" && want != "prod" { 1 } else { 3 }
    );
    repository.set_config(&config).unwrap();

    for query in &mut queries {
        let own = layout.replace("NAME", &query.workload.name).replace("SITE", "prod");
        assert_eq!(source_of(&repository, query), Ok(own.clone()));

        query.live.cluster = "unreadable".into();
        assert_eq!(source_of(&repository, query), Ok(own));

        query.live.namespace_uid = Some("another".into());
        assert!(matches!(source_of(&repository, query), Err(PlacementError::UnknownSource(_))));
    }
}

#[test]
fn files_without_a_namespace_serve_only_one_of_two_namesakes() {
    let (tree, mut queries) = services("apps/NAME/SITE.yaml", "shop");
    let mut namesake = queries[0].clone();
    namesake.workload.namespace = "preview".into();
    queries.push(namesake.clone());

    let best = offers_for(&tree.request().0, &queries).remove(0);
    assert!(best.covers(&queries[2].workload) && !best.covers(&namesake.workload));
}

#[rstest]
#[case::a_path_leaves_it_out("SITE/xNAME.yaml", false)]
#[case::a_pattern_would_apply_anyway("apps/NAME/SITE.yaml", true)]
fn a_workload_that_fits_another_environment_is_not_answered_for_silently(
    #[case] layout: &str,
    #[case] is_covered: bool,
) {
    let (tree, mut queries) = services(layout, "shop");
    queries[1].live.workload["spec"]["template"]["spec"]["containers"][0]["args"] = json!(["test"]);

    let repository = tree.request().0;
    let best = offers_for(&repository, &queries).remove(0);
    assert!(best.covers(&queries[2].workload));
    assert_eq!([best.covers(&queries[1].workload), best.refuted_by.is_some()], [is_covered; 2]);
}
