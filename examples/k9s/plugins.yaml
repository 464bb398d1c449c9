# Keys for kapr in k9s. Copy this file to the "Plugins" path that `k9s info` prints, or add its entries to the file that
# is there. It needs kubectl, kapr and a POSIX shell on the PATH.
#
# The commands use the kubeconfig and context of k9s, and the namespace of the selected row. They do not get the other
# connection flags that k9s was started with, such as --as.
#
# Neither k9s nor the plugins that it ships use these keys in these views. Check that before you change a key or a scope.
plugins:
  kapr-status:
    shortCut: Shift-Y
    description: kapr status
    scopes: [deployments, statefulsets, daemonsets]
    command: sh
    args:
      - -c
      # Runs the arguments after "sh", then waits for a key. Keep variables out of this text: k9s would replace them.
      # `set -m` sends Ctrl-C to kapr alone. Otherwise k9s would take the screen back while kapr withdraws an eviction.
      - &run-and-wait |
        set -m
        trap : INT
        stty susp undef
        env "$@"
        stty -icanon -echo -isig min 1 time 0
        printf '\nPress any key to return to k9s.'
        dd bs=64 count=1 >/dev/null 2>&1
        stty sane
      - sh
      # The value may be empty or a list of files, so it cannot go into --kubeconfig.
      - KUBECONFIG=$KUBECONFIG
      - kubectl
      - kapr
      - status
      - $RESOURCE_NAME/$NAME
      - --context=$CONTEXT
      - --namespace=$NAMESPACE

  kapr-recommend:
    shortCut: Shift-M
    description: kapr recommend
    scopes: [deployments, statefulsets, daemonsets]
    command: sh
    args:
      - -c
      - *run-and-wait
      - sh
      - KUBECONFIG=$KUBECONFIG
      - kubectl
      - kapr
      - recommend
      - $RESOURCE_NAME/$NAME
      - --context=$CONTEXT
      - --namespace=$NAMESPACE

  kapr-evict:
    shortCut: Shift-W
    description: kapr evict --surge
    scopes: [pods]
    dangerous: true # unavailable in read-only mode
    confirm: false # kapr asks
    command: sh
    args:
      - -c
      - *run-and-wait
      - sh
      - KUBECONFIG=$KUBECONFIG
      - kubectl
      - kapr
      - evict
      - pod/$NAME
      - --surge
      - --context=$CONTEXT
      - --namespace=$NAMESPACE
