//! What a seed draws: the layout of a repository, its live environment, and how the cluster has drifted from git.

use kapr::sandbox::SeededRng;
use sha2::{Digest as _, Sha256};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Deployer {
    Flux,
    /// The Kustomization in the generated `gotk-sync.yaml` owns the workloads itself.
    FluxBootstrap,
    /// An app-of-apps, with the same names in each cluster.
    Argo,
    /// The Applications are in neither the repository nor the cluster.
    CentralArgo,
    Helmfile,
    Helm,
    #[cfg_attr(not(unix), expect(dead_code, reason = "only the tests of the printed steps use it, and they need sh"))]
    Kubectl,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Content {
    Manifests,
    HelmRelease,
    Chart,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Layers {
    /// Every environment deploys the base.
    Shared,
    /// Each environment has an overlay or a values file on top of the base.
    Overlays,
    /// The others build on production. With a chart, production has no values file of its own.
    OnProduction,
    /// Each environment has one complete values file.
    Copies,
}

/// Consecutive seeds take these in turn. Values files build on production only where the repository says so, because
/// nothing else could tell kapr who reads them.
const LAYOUTS: [(Deployer, Content, &[Layers]); 12] = {
    use Layers::{Copies, OnProduction, Overlays, Shared};
    [
        (Deployer::Flux, Content::Manifests, &[Shared]),
        (Deployer::Flux, Content::Manifests, &[Overlays, OnProduction]),
        (Deployer::Flux, Content::HelmRelease, &[Shared, Overlays, OnProduction]),
        (Deployer::FluxBootstrap, Content::Manifests, &[OnProduction, Shared, Overlays]),
        (Deployer::Argo, Content::Manifests, &[Shared, OnProduction, Overlays]),
        (Deployer::Argo, Content::Chart, &[Shared, Overlays, OnProduction, Copies]),
        (Deployer::CentralArgo, Content::Manifests, &[Overlays, OnProduction]),
        (Deployer::CentralArgo, Content::Chart, &[Overlays, Copies]),
        (Deployer::Helmfile, Content::Chart, &[OnProduction]),
        (Deployer::Helmfile, Content::Chart, &[Overlays]),
        (Deployer::Helm, Content::Chart, &[Copies]),
        (Deployer::Helm, Content::Chart, &[Overlays]),
    ]
};

/// With this, the default seeds have a patched owner with one twin, and productions whose requests others inherit.
const OFFSET: usize = 840;

/// Each is drawn half of the time, where it applies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Feature {
    /// Three variables name the environment. Without it, only resources, replicas and image tags differ.
    Sites,
    /// The environments' own layers set CPU requests.
    OwnRequests,
    /// There is another parent between the root and the owner.
    Chain,
    /// The root Application reads the whole repository through `directory.include`.
    IncludeFilter,
    /// The helmfile reads an optional file that only the deploy host has.
    Secrets,
    /// The branch has already given the live owner a patch, which the cluster does not have yet.
    PatchedOwner,
    /// The live requests are those of the lookalike.
    RequestDrift,
    ReplicaDrift,
    TagDrift,
    /// The drift came from `helm upgrade --set`, so the installed release has it too.
    ReleaseDrift,
    /// Someone has set a variable by hand. With `Sites`, the lookalike has that value in git.
    ChangedVariable,
    /// After the deploy, the deployed branch has changed a variable of the live environment.
    UndeployedCommit,
    /// An Argo CD plugin renders the path, and supplies the values files.
    Plugin,
    /// In each cluster, a second Flux Kustomization applies the same path.
    SecondOwner,
}

#[derive(Clone, Debug)]
pub struct Scenario {
    pub deployer: Deployer,
    pub content: Content,
    pub layers: Layers,
    pub environments: &'static [&'static str],
    pub live: &'static str,
    /// The environment that the drift imitates.
    pub lookalike: &'static str,
    pub workloads: &'static [&'static str],
    /// Below or above every request in the repository.
    pub proposed_cpu: &'static str,
    features: Vec<Feature>,
    /// These are the files after the undeployed commit.
    pub is_ahead_of_cluster: bool,
}

/// Without a hash, consecutive seeds would draw alike.
fn scattered(purpose: &str, seed: usize) -> SeededRng {
    let digest = Sha256::digest(format!("{purpose} {}", seed + OFFSET));
    SeededRng(u64::from_le_bytes(std::array::from_fn(|index| digest[index])))
}

impl Scenario {
    pub fn draw(seed: usize) -> Self {
        let mut rng = scattered("layout", seed);
        let round = seed / LAYOUTS.len();
        let (deployer, content, layers) = LAYOUTS[seed % LAYOUTS.len()];
        let layers = layers[round % layers.len()];

        let environments = &["production", "staging", "preview"][..rng.pick(&[2, 3])];
        let any = rng.pick(environments);
        let live = rng.pick(&["production", any]);
        let others = environments.iter().copied().filter(|name| *name != live).collect::<Vec<_>>();

        let mut features =
            vec![Feature::Sites, Feature::OwnRequests, Feature::RequestDrift, Feature::ReplicaDrift, Feature::TagDrift];
        features.extend_from_slice(match deployer {
            Deployer::Flux => &[Feature::Chain, Feature::PatchedOwner],
            Deployer::Argo => &[Feature::Chain, Feature::PatchedOwner, Feature::IncludeFilter],
            Deployer::Helmfile => &[Feature::ReleaseDrift, Feature::Secrets],
            Deployer::Helm => &[Feature::ReleaseDrift],
            Deployer::FluxBootstrap | Deployer::CentralArgo | Deployer::Kubectl => &[],
        });

        features.extend([Feature::ChangedVariable, Feature::UndeployedCommit]);
        features.extend((deployer == Deployer::Argo).then_some(Feature::Plugin));

        features.extend((deployer == Deployer::Flux).then_some(Feature::SecondOwner));

        // An odd round has exactly the features that the round before it lacked.
        let mut coins = scattered("features", seed - round % 2 * LAYOUTS.len());
        features.retain(|_| coins.pick(&[0, 1]) == round % 2);

        // No owner can then take a patch alone, so the environment needs a layer that no other one reads.
        if layers == Layers::Shared
            || layers == Layers::OnProduction && (live == "production" || environments.len() > 2)
        {
            features.retain(|feature| *feature != Feature::SecondOwner);
        }
        if features.contains(&Feature::Plugin) || features.contains(&Feature::SecondOwner) {
            features.retain(|feature| *feature != Feature::PatchedOwner);
        }

        Self {
            deployer,
            content,
            layers,
            environments,
            live,
            lookalike: rng.pick(&others),
            workloads: &["api", "web", "worker"][..rng.pick(&[2, 2, 3])],
            proposed_cpu: rng.pick(&["150m", "900m"]),
            features,
            is_ahead_of_cluster: false,
        }
    }

    /// Production as git has it, beside staging.
    #[cfg(unix)]
    pub fn plain(deployer: Deployer, content: Content, layers: Layers) -> Self {
        let mut features = vec![Feature::Sites];
        if content == Content::Manifests && layers == Layers::Overlays {
            // A new `resources` block would follow the patch's `image`, and so conflict with each release.
            features.push(Feature::OwnRequests);
        }

        Self {
            deployer,
            content,
            layers,
            environments: &["production", "staging"],
            live: "production",
            lookalike: "staging",
            workloads: &["api", "web"],
            proposed_cpu: "150m",
            features,
            is_ahead_of_cluster: false,
        }
    }

    /// The same repository beside the cluster of another environment, which is as git has it.
    pub fn at_lookalike(&self) -> Self {
        let mut features = self.features.clone();
        features.retain(|feature| ![Feature::RequestDrift, Feature::ReplicaDrift, Feature::TagDrift].contains(feature));
        Self { live: self.lookalike, lookalike: self.live, proposed_cpu: "777m", features, ..self.clone() }
    }

    /// Whether kapr can edit a readable owner, so that the first command must succeed.
    pub fn has_editable_owner(&self) -> bool {
        matches!(self.deployer, Deployer::Flux | Deployer::Argo) && !self.has(Feature::Plugin)
    }

    /// Whether one printed command must lead to a verified edit. The manual lists both exceptions: a file that other
    /// environments read, and live resources that git does not explain, where kapr cannot see all of the deploy.
    pub fn can_be_verified(&self) -> bool {
        let has_own_layer = match self.layers {
            Layers::Overlays | Layers::Copies => true,
            Layers::OnProduction => self.live != "production" || self.deployer == Deployer::Helmfile,
            Layers::Shared => false,
        };
        let is_partly_hidden = self.has(Feature::Plugin)
            || self.has(Feature::ReleaseDrift)
            || self.has(Feature::Secrets)
            || self.deployer == Deployer::CentralArgo;

        has_own_layer && !(is_partly_hidden && self.has(Feature::RequestDrift))
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }
}
