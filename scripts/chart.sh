#!/usr/bin/env bash
# Checks the Helm chart: it passes `helm lint`, it rejects unknown values, and it renders the expected
# manifests for each set of values in charts/tests. It must also accept the values in examples. Then
# this tests the alert rules.
#
#   scripts/chart.sh            checks, and changes nothing
#   scripts/chart.sh --update   saves the rendered manifests
#   scripts/chart.sh --server   also validates the manifests with a dry run on the API server of
#                               kubectl. This creates the CRDs and the namespaces, so use it only
#                               with a test cluster
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

mode=${1:-}
chart=charts/trilith
helm=$(e2e/cluster/cluster tool helm)
scripts/prerequisites.sh promtool
failed=

report() {
    printf '%s\n' "$*" >&2
    failed=yes
}

# Without a cluster Helm assumes an old version of Kubernetes.
version_options=(--kube-version 1.35.0)
render() { "$helm" template trilith "$chart" --namespace trilith-system "${version_options[@]}" --values "charts/tests/$1/values.yaml" "${@:2}"; }

if [ "$mode" = --server ]; then
    for namespace in trilith-system orders carts; do
        kubectl create namespace "$namespace" --dry-run=client --output yaml | kubectl apply --server-side -f - >/dev/null
    done
    kubectl apply --server-side --force-conflicts -f "$chart/crds" >/dev/null
    kubectl wait --for=condition=Established --timeout=30s -f "$chart/crds" >/dev/null
fi

for values in charts/tests/*/values.yaml; do
    name=$(basename "$(dirname "$values")")
    "$helm" lint --quiet --strict "$chart" "${version_options[@]}" --values "$values" || report "helm lint rejects $chart with $values"
    expected=charts/tests/$name/rendered.yaml
    if [ "$mode" = --update ]; then
        render "$name" >"$expected"
    elif ! difference=$(render "$name" | diff -u "$expected" -); then
        report "$difference" "" "$expected differs from the rendered chart: scripts/chart.sh --update updates it"
    fi
    if [ "$mode" = --server ]; then
        # The kinds ServiceMonitor and PrometheusRule belong to another operator, which may not be
        # installed.
        render "$name" --set metrics.serviceMonitor.enabled=false --set metrics.alerts.enabled=false | kubectl apply --server-side --dry-run=server --force-conflicts -f - >/dev/null ||
            report "the API server rejects the manifests of $values"
    fi
done

for values in examples/*/values.yaml; do
    "$helm" lint --quiet --strict "$chart" "${version_options[@]}" --values "$values" || report "helm lint rejects $chart with $values"
    "$helm" template trilith "$chart" "${version_options[@]}" --values "$values" >/dev/null || report "the chart rejects $values"
done

promtool test rules charts/tests/alerts.yaml >/dev/null || report "the alert rules do not behave as in charts/tests/alerts.yaml"

# expect_rejection REASON VALUES...: checks that the chart rejects these values.
expect_rejection() {
    local reason=$1
    shift
    if "$helm" template trilith "$chart" "${version_options[@]}" "$@" >/dev/null 2>&1; then
        report "the chart must not accept $*: $reason"
    fi
}
expect_rejection "unknown values are typing errors" --set operator.replica=2
expect_rejection "unknown values at the top level are typing errors" --set replicas=2
expect_rejection "a table needs a cluster" --set table.create=true
expect_rejection "a cluster needs an operator that watches its namespace" --set cluster.create=true --set 'watchNamespaces={elsewhere}'
expect_rejection "the name of the service account is missing" --set serviceAccount.create=false
expect_rejection "an ingress needs a cluster" --set ingress.enabled=true
expect_rejection "a shop needs a cluster" --set shop.enabled=true
expect_rejection "the name of the namespace is invalid" --set 'watchNamespaces={No_Name}'
expect_rejection "selectors use this label" --set 'commonLabels.app\.kubernetes\.io/name=other'
expect_rejection "the pull policy is invalid" --set image.pullPolicy=Sometimes

# Each object and each pod template has the common labels and annotations, and the cluster passes them on.
manifests=$(render everything --set 'watchNamespaces={trilith-system}')
for common in 'cost-center: "42"' 'example.com/owner: ann'; do
    [ "$(grep -cF "$common" <<<"$manifests")" = "$(grep -cE '^ *(metadata|inheritedMetadata):' <<<"$manifests")" ] ||
        report "an object lacks $common: include trilith.metadata in its template"
done

if grep -nE '(apiGroups|resources|resourceNames|verbs): .*\*' charts/tests/*/rendered.yaml; then
    report "a role has a wildcard"
fi
[ -z "$failed" ]
