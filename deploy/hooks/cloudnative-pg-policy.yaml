# SPDX-License-Identifier: Apache-2.0
# Keeps Git from undoing the hooks' changes to the CloudNativePG Cluster shop/db. It needs Kubernetes 1.30 or later.
# For other Clusters, edit the three lines marked EDIT. See docs/recovery/cloudnative-pg.md.
apiVersion: v1
kind: List
items:
  # No pod uses this account. People impersonate it for a repair.
  - apiVersion: v1
    kind: ServiceAccount
    metadata:
      name: db-repair
      namespace: &namespace shop  # EDIT
    automountServiceAccountToken: false
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: Role
    metadata: {name: db-repair, namespace: *namespace}
    rules:
      - apiGroups: [postgresql.cnpg.io]
        resources: [clusters]
        resourceNames: &clusters [db]  # EDIT
        verbs: [get, list, watch, create, patch, delete]
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: RoleBinding
    metadata: {name: db-repair, namespace: *namespace}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: db-repair}
    subjects: [{kind: ServiceAccount, name: db-repair}]

  # The binding selects the Cluster by name, because a Cluster that Git recreates could lack a label.
  # A namespace can still be deleted, because that deletes its Clusters without naming them.
  - apiVersion: admissionregistration.k8s.io/v1
    kind: ValidatingAdmissionPolicyBinding
    metadata:
      name: gtm-database-role.shop  # EDIT
    spec:
      policyName: gtm-database-role
      validationActions: [Deny]
      matchResources:
        namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: *namespace}}
        resourceRules:
          - apiGroups: [postgresql.cnpg.io]
            apiVersions: [v1]
            resources: [clusters]
            resourceNames: *clusters
            operations: [CREATE, UPDATE, DELETE]

  - apiVersion: admissionregistration.k8s.io/v1
    kind: ValidatingAdmissionPolicy
    metadata: {name: gtm-database-role}
    spec:
      failurePolicy: Fail
      matchConstraints:
        resourceRules:
          - apiGroups: [postgresql.cnpg.io]
            apiVersions: [v1]
            resources: [clusters]
            operations: [CREATE, UPDATE, DELETE]
      matchConditions:
        # A permission check would not do, because Argo CD and Flux usually have every permission.
        # CloudNativePG's operator needs no exception: it never changes spec.replica.
        - name: not-a-hook-or-repair
          expression: >-
            !request.userInfo.username.matches('^system:serviceaccount:' + request.namespace + ':(.+-switchover|db-repair)$')
        # Flux sends Git's values in a dry run before it uses its ignore rules, and stops if that fails.
        # db-check names its field manager, because its dry run must get the same result as a promotion.
        - name: not-a-dry-run-of-an-update
          expression: >-
            !(request.operation == 'UPDATE' && request.dryRun &&
              !(has(request.options.fieldManager) && request.options.fieldManager == 'gtm-hook'))
      variables:
        - {name: new, expression: "object.?spec.?replica.orValue({})"}
        - {name: old, expression: "oldObject.?spec.?replica.orValue({})"}
        # An empty string equals a missing field, because the operator drops empty strings when it writes a Cluster.
        - name: changed
          expression: >-
            ['primary', 'promotionToken', 'self', 'source', 'enabled'].filter(field,
              (field in variables.new ? string(variables.new[field]) : '') !=
              (field in variables.old ? string(variables.old[field]) : ''))
        # The same rule as CloudNativePG's Cluster.IsReplica.
        - name: isStandby
          expression: >-
            size(variables.new) > 0 && ('enabled' in variables.new ? variables.new['enabled'] == true :
              variables.new[?'primary'].orValue('') !=
              (variables.new[?'self'].orValue('') == '' ? request.name : variables.new['self']))
        # CloudNativePG relaxes `preferred` by itself.
        - name: waitsForStandbys
          expression: >-
            [oldObject, object].map(cluster, cluster.?spec.?postgresql.?synchronous.hasValue() &&
              cluster.spec.postgresql.synchronous.?dataDurability.orValue('') != 'preferred')
        - name: repair
          expression: >-
            ' For a repair by hand, run kubectl with --as system:serviceaccount:' + request.namespace + ':db-repair'
      # After the default reason, Invalid, `kubectl apply --force` and Flux's `force` would try to delete the Cluster.
      validations:
        - expression: request.operation != 'UPDATE' || size(variables.changed) == 0
          reason: Forbidden
          messageExpression: >-
            'only the recovery hooks may change spec.replica.' + variables.changed[0] +
            '. Use `gtm recovery run` to move the primary, and make your GitOps tool ignore the field.' + variables.repair
        # status.readyInstances would not do, because a ready instance may not be connected to the primary.
        - expression: >-
            request.operation != 'UPDATE' || variables.waitsForStandbys != [false, true] ||
            !('gtm.internal/synchronous-removed' in oldObject.metadata.?annotations.orValue({}))
          reason: Forbidden
          messageExpression: >-
            'a fenced promotion removed spec.postgresql.synchronous, and commits would hang without enough standbys. ' +
            'Once they are connected, run `kubectl -n ' + request.namespace + ' annotate clusters.postgresql.cnpg.io ' +
            request.name + ' gtm.internal/synchronous-removed-`. Until then, remove the setting from Git.'
        - expression: request.operation != 'CREATE' || variables.isStandby
          reason: Forbidden
          messageExpression: >-
            'this Cluster would start as a primary, and the other site may have one. Create it as a standby.' + variables.repair
        - expression: request.operation != 'DELETE'
          reason: Forbidden
          messageExpression: >-
            'this Cluster may hold the only current data, and deleting it deletes its volumes.' + variables.repair
