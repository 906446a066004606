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
    local ready = conditions.Ready or conditions.Complete
    if ready == nil or status.observedGeneration ~= obj.metadata.generation then
      return {status = "Progressing", message = "The operator has not seen this spec yet"}
    end
    -- A KVUser and a KVBackup have only one condition.
    local progress = conditions.Progressing or ready
    local is_working = progress ~= ready and progress.status == "True"

    if progress.reason == "Paused" or (progress.reason == "Hibernated" and not is_working) then
      return health("Suspended", progress)
    end

    -- Load is no matter of the spec, and a table lacks a replica during each planned restart.
    local degraded = conditions.Degraded
    if degraded ~= nil and degraded.status == "True" and degraded.reason ~= "Overloaded"
        and not (obj.kind == "KVTable" and degraded.reason == "UnderReplicated") then
      return health("Degraded", degraded)
    end
    for _, index in ipairs(status.indexes or {}) do
      if index.state == "Failed" then
        return {status = "Degraded", message = "Index " .. index.name .. " has failed"}
      end
    end

    if progress.reason == "OutsideMaintenanceWindow" then
      return health("Suspended", progress)
    end
    -- These reasons need no person. A cluster is only waited for if it has not existed before.
    local waits = {
      BackingUp = true,
      ClusterNotFound = status.tableId == nil and status.secret == nil,
      ClusterNotReady = true,
      CopyNotAccepted = true,
      Unreachable = true,
    }
    if progress.status == "False" and progress.reason ~= "Idle" then
      return health(waits[progress.reason] and "Progressing" or "Degraded", progress)
    end
    -- Replicas move at any time, also without a change of the spec.
    if is_working and progress.reason ~= "Rebalancing" then
      return health("Progressing", progress)
    end
    if ready.status ~= "True" then
      return health("Progressing", ready)
    end
    for _, pool in ipairs(status.pools or {}) do
      if pool.updated < pool.replicas and (obj.spec.updates or {}).rollout == "Paused" then
        return {status = "Suspended", message = "The update is paused by spec.updates.rollout"}
      end
    end
    return {status = "Healthy", message = ready.message}
  resource.customizations.health.kv.trilith.dev_KVTable: *health
  resource.customizations.health.kv.trilith.dev_KVUser: *health
  resource.customizations.health.kv.trilith.dev_KVBackup: *health
