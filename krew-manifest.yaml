# Template of the krew manifest. krew-release-bot fills it in for each release (krew_template_file: krew-manifest.yaml);
# tests/it/krew.rs checks the result against krew's rules.
apiVersion: krew.googlecontainertools.github.com/v1alpha2
kind: Plugin
metadata:
  name: kapr
spec:
  version: {{ .TagName }}
  homepage: https://github.com/kapr-dev/kubectl-kapr
  shortDescription: Recommend, right-size and resize pods in place
  description: |
    Helps to right-size workloads without restarting them. It can recommend
    CPU and memory requests from Prometheus, and resize running pods in place
    as a canary. Each step is checked against pod status and, optionally,
    metrics; a failure rolls the pods back. Validated values can go into the
    pod template and git without a restart. Nothing is installed in the
    cluster, and an interrupted run can be resumed from any machine.
  caveats: |
    Requires Kubernetes 1.33 or newer and permission to patch pods/resize,
    which the edit and admin roles lack.
    `kubectl kapr check` lists missing permissions.
    `kubectl kapr completion install` enables shell completion.
  platforms:
  - selector:
      matchLabels:
        os: linux
        arch: amd64
    {{addURIAndSha "https://github.com/kapr-dev/kubectl-kapr/releases/download/{{ .TagName }}/kubectl-kapr_linux_amd64.tar.gz" .TagName }}
    bin: kubectl-kapr
  - selector:
      matchLabels:
        os: linux
        arch: arm64
    {{addURIAndSha "https://github.com/kapr-dev/kubectl-kapr/releases/download/{{ .TagName }}/kubectl-kapr_linux_arm64.tar.gz" .TagName }}
    bin: kubectl-kapr
  - selector:
      matchLabels:
        os: darwin
        arch: amd64
    {{addURIAndSha "https://github.com/kapr-dev/kubectl-kapr/releases/download/{{ .TagName }}/kubectl-kapr_darwin_amd64.tar.gz" .TagName }}
    bin: kubectl-kapr
  - selector:
      matchLabels:
        os: darwin
        arch: arm64
    {{addURIAndSha "https://github.com/kapr-dev/kubectl-kapr/releases/download/{{ .TagName }}/kubectl-kapr_darwin_arm64.tar.gz" .TagName }}
    bin: kubectl-kapr
  - selector:
      matchLabels:
        os: windows
        arch: amd64
    {{addURIAndSha "https://github.com/kapr-dev/kubectl-kapr/releases/download/{{ .TagName }}/kubectl-kapr_windows_amd64.tar.gz" .TagName }}
    bin: kubectl-kapr.exe
