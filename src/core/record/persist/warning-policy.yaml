# Warns kubectl users about what the mutating policy of the same name does. Never denies (validationActions: [Warn]).
# It sees the object after mutation, so it reports the resulting template, not what the user sent.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{name}}
  labels: {app.kubernetes.io/managed-by: kubectl-kapr}
  annotations:
    kapr.dev/namespace: "{{namespace}}"
    kapr.dev/workload: "{{kind}}/{{workload}}"
    kapr.dev/uid: "{{uid}}"
    kapr.dev/revision: "{{revision}}"
    kapr.dev/by: "{{by}}"
spec:
  failurePolicy: Ignore
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
    - {apiGroups: ["apps"], apiVersions: ["v1"], operations: ["UPDATE"], resources: ["{{resources}}"], resourceNames: ["{{workload}}"], scope: Namespaced}
  matchConditions:
  - name: same-object
    expression: oldObject.metadata.uid == '{{uid}}'
  - name: not-opted-out
    expression: >-
      [object, oldObject].all(o, !has(o.metadata.annotations) || !('kapr.dev/persist' in o.metadata.annotations)
        || o.metadata.annotations['kapr.dev/persist'] != 'off')
  - name: not-a-controller         # the deployment controller writes the revision annotation: no warnings in its log
    expression: "!request.userInfo.username.startsWith('system:')"
  - name: not-a-probe              # kapr's own dry runs
    expression: "!has(object.spec.template.metadata.annotations) || !('kapr.dev/probe' in object.spec.template.metadata.annotations)"
  # a template change, or no change at all (a stale manifest after mutation); not scaling, labels or annotations
  - name: deploy-or-held
    expression: >-
      object.spec.template != oldObject.spec.template
      || (object.spec == oldObject.spec
          && (has(object.metadata.labels) ? object.metadata.labels : {}) == (has(oldObject.metadata.labels) ? oldObject.metadata.labels : {})
          && [[object, oldObject], [oldObject, object]].all(p, !has(p[0].metadata.annotations) || p[0].metadata.annotations.all(k,
               k == 'kubectl.kubernetes.io/last-applied-configuration' || k.startsWith('deployment.kubernetes.io/')
               || (has(p[1].metadata.annotations) && k in p[1].metadata.annotations && p[1].metadata.annotations[k] == p[0].metadata.annotations[k]))))
  variables:
  - {name: newRev, expression: "has(object.spec.template.metadata.annotations) && 'kapr.dev/revision' in object.spec.template.metadata.annotations ? string(object.spec.template.metadata.annotations['kapr.dev/revision']) : ''"}
  - {name: oldRev, expression: "has(oldObject.spec.template.metadata.annotations) && 'kapr.dev/revision' in oldObject.spec.template.metadata.annotations ? string(oldObject.spec.template.metadata.annotations['kapr.dev/revision']) : ''"}
  validations:
  # the template just got the recommendation
  - expression: "!(variables.newRev == '{{revision}}' && variables.oldRev != '{{revision}}')"
    messageExpression: >-
      'kapr: revision {{revision}} of the recommendation was written into the template of ' + object.metadata.namespace + '/' + object.metadata.name
      + ' ({{change}}). To keep it, put it into your manifest: kubectl kapr export {{singular}}/{{workload}}. To opt out: kubectl annotate {{singular}}/{{workload}} kapr.dev/persist=off'
  # the template already carried it and still does
  - expression: "!(variables.newRev == '{{revision}}' && variables.oldRev == '{{revision}}')"
    messageExpression: >-
      'kapr: ' + object.metadata.namespace + '/' + object.metadata.name + ' keeps revision {{revision}} of the recommendation ({{values}}); the values that kapr replaced ({{replaced}}) are not taken back from a manifest. To opt out: kubectl annotate {{singular}}/{{workload}} kapr.dev/persist=off'
  # the user's own values won
  - expression: "!(variables.newRev == '' && variables.oldRev != '')"
    messageExpression: >-
      'kapr: ' + object.metadata.namespace + '/' + object.metadata.name + ' no longer carries the recommendation: the values in your manifest win'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{name}}
  labels: {app.kubernetes.io/managed-by: kubectl-kapr}
spec:
  policyName: {{name}}
  validationActions: [Warn]
  matchResources:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: "{{namespace}}"}}
