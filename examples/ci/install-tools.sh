#!/usr/bin/env bash
# Installs those of the named tools that a Linux runner lacks:
#
#   install-tools.sh DIRECTORY git gh jq kubectl helm kubectl-kapr
#
# The last three go to DIRECTORY, once they match their published checksums. The others come from apt-get.
set -euo pipefail

# To pin kapr, end the URL with releases/download/vX.Y.Z.
: "${KAPR_RELEASE_URL:=https://github.com/kapr-dev/kubectl-kapr/releases/latest/download}"
: "${KUBECTL_VERSION:=v1.34.3}" "${HELM_VERSION:=v3.19.0}"
mkdir -p "${1:?usage: $0 DIRECTORY TOOL...}"
bin=$(realpath "$1")
arch=$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
cd "$scratch"

as_root() { if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi; }

download() { # URL URL-OF-CHECKSUMS
  local sum
  curl --fail --silent --show-error --location --max-time 300 --fail-early --output file "$1" --output sums "$2"
  sum=$(sha256sum file)
  grep -q "^${sum%% *}" sums || { echo "install-tools: $1 has the wrong checksum" >&2 && exit 1; }
}

for tool in curl "${@:2}"; do
  if command -v "$tool" >/dev/null; then continue; fi
  case $tool in
    kubectl-kapr)
      download "$KAPR_RELEASE_URL"/{"kubectl-kapr_linux_$arch.tar.gz",SHA256SUMS}
      tar -xzf file -C "$bin" kubectl-kapr
      ;;
    kubectl)
      download "https://dl.k8s.io/release/$KUBECTL_VERSION/bin/linux/$arch/kubectl"{,.sha256}
      install file "$bin/kubectl"
      ;;
    helm)
      download "https://get.helm.sh/helm-$HELM_VERSION-linux-$arch.tar.gz"{,.sha256sum}
      tar -xzf file -C "$bin" --strip-components=1 "linux-$arch/helm"
      ;;
    *)
      as_root apt-get update -q
      as_root apt-get install -y -q --no-install-recommends ca-certificates "$tool"
      ;;
  esac
done
