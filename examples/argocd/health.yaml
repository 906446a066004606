# The health of KVClusters, KVTables, KVUsers and KVBackups in Argo CD. It is one script for all kinds:
#
#   kubectl --namespace argocd patch configmap argocd-cm --patch-file examples/argocd/health.yaml
data:
  resource.customizations.health.kv.trilith.dev_KVCluster: &health |
    local function health(status, condition)
      return {status = status, message = condition.reason .. ": " .. condition.message}
    end

    -- A paused KVUser or KVBackup gets no new status.
    local paused = (obj.metadata.annotations or {})["kv.trilith.dev/paused"]
    if paused ~= nil and paused ~= "false" then
      return {status = "Suspended", message = "Paused by the annotation kv.trilith.dev/paused"}
    end

    local status = obj.status or {}
    local conditions = {}
    for _, condition in ipairs(status.conditions or {}) do
      conditions[condition.type] = condition
    end
    local ready = conditions.Ready
    if ready == nil or status.observedGeneration ~= obj.metadata.generation then
      return {status = "Progressing", message = "The operator has not seen this spec yet"}
    end
    if conditions.Stalled.status == "True" then
      return health("Degraded", conditions.Stalled)
    end
    local progress = conditions.Reconciling
    local is_working = progress.status == "True"
    if progress.reason == "Paused" then
      return health("Suspended", progress)
    end

    -- Load is no matter of the spec, and a table lacks a replica during each planned restart.
    local degraded = conditions.Degraded
    if degraded ~= nil and degraded.status == "True" and degraded.reason ~= "Overloaded"
        and not (obj.kind == "KVTable" and degraded.reason == "UnderReplicated") then
      return health("Degraded", degraded)
    end
    -- A cluster is only waited for if it has not existed before.
    if progress.reason == "ClusterNotFound" and (status.tableId ~= nil or status.binding ~= nil) then
      return health("Degraded", progress)
    end

    if is_working then
      return health("Progressing", progress)
    end
    if progress.reason ~= "Idle" then
      return health("Suspended", progress)
    end
    if ready.reason == "Hibernated" then
      return health("Suspended", ready)
    end
    if ready.status ~= "True" then
      return health("Progressing", ready)
    end
    return {status = "Healthy", message = ready.message}
  resource.customizations.health.kv.trilith.dev_KVTable: *health
  resource.customizations.health.kv.trilith.dev_KVUser: *health
  resource.customizations.health.kv.trilith.dev_KVBackup: *health
