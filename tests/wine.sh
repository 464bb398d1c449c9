#!/usr/bin/env bash
# Runs a Windows build under Wine, against its own sandbox. `.ci/platforms windows` builds it and calls this.
#
#   tests/wine.sh EXE
set -euo pipefail
exe=$(realpath -e "${1:?usage: tests/wine.sh EXE}")
scratch=$(mktemp -d)
export WINEPREFIX=$scratch/wine WINEDLLOVERRIDES="mscoree,mshtml=" WINEDEBUG=-all,err+virtual WINEPATH=Z:$scratch/bin
export KUBECONFIG=$scratch/kubeconfig
trap 'wineserver -k || true; cd; rm -rf "$scratch"' EXIT
cd "$scratch"

# Under Wine, a stack overflow hangs the process.
kapr() { timeout 300 wine "$exe" "$@" </dev/null; }
eventually() { # COMMAND…
  local deadline=$((SECONDS + 90))
  until "$@"; do
    [ $SECONDS -lt $deadline ] || { echo "tests/wine.sh: never true: $*" >&2; exit 1; }
    sleep 0.5
  done
}
exits_with() { # CODE COMMAND…
  local code=0
  "${@:2}" || code=$?
  [ $code = "$1" ]
}

# Rust imports ProcessPrng, which Wine 8 lacks.
x86_64-w64-mingw32-gcc -shared -o "${exe%/*}/bcryptprimitives.dll" -x c - -ladvapi32 <<'C'
#include <windows.h>
#include <ntsecapi.h>
__declspec(dllexport) BOOL WINAPI ProcessPrng(void *buffer, SIZE_T length) { return RtlGenRandom(buffer, length); }
C
timeout 300 wine winecfg -v win10

echo "--- the demo"
kapr demo

echo "--- a rollout"
cat >web.yaml <<'YAML'
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      evictionResponders: [{name: example.com/backup, priority: 10000}]
      containers: [{name: app, image: example.com/app, resources: {requests: {cpu: 100m}}}]
YAML
kapr sandbox -f web.yaml --write-kubeconfig kubeconfig >/dev/null &
change=(deployment/web -n shop --set requests.cpu=80m)
are_ready() { [[ $(kapr plan "${change[@]}" 2>&1) == *"2 to change"* ]]; }
eventually test -s kubeconfig
eventually are_ready
kapr rollout "${change[@]}" --pause 0s --min-ready 0s --yes
kapr plan "${change[@]}" --exit-code

echo "--- a withdrawn eviction ends a quoted command and its child"
mkdir bin "Program Files"
# A second sandbox stands in for work that does not end.
printf '@"Z:%s" sandbox --write-kubeconfig child-%s\r\n' "${exe//\//\\}" $$ >"Program Files/back up.cmd"
kapr respond -n shop --name example.com/backup --exec '"Program Files\back up.cmd" "now"' >respond.log 2>&1 &
kapr evict deployment/web -n shop --timeout 20s --yes &
evict=$!
eventually pgrep -f "kubeconfig child-$$"
exits_with 5 wait $evict
eventually exits_with 1 pgrep -f "kubeconfig child-$$"
eventually grep stopped respond.log

echo "--- a deploy command is found through PATHEXT"
printf '@echo %%1>deployed\r\n@exit /b 1\r\n' >bin/deploy.cmd
exits_with 1 kapr adopt deployment/web -n shop --yes -- deploy "two words"
grep '"two words"' deployed
echo "tests/wine.sh: passed"
