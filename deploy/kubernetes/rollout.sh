#!/bin/sh
# Replaces the outdated pods of paxos.yaml, in the current namespace of kubectl. Run it after `kubectl apply`.
# It ends when all pods are new and ready. You can interrupt and repeat it, or apply another image while it runs.
#
#   an outdated pod that is    is replaced
#   down                       at once, because it does not vote
#   unready                    once no pod is down, because an unready pod may still vote
#   ready                      once all pods are ready. The first one also if the pause of an earlier run has timed out
set -eu

set_fields='{.metadata.generation} {.status.observedGeneration} {.spec.replicas} {.status.updateRevision}'
pod_fields='{.metadata.name},{.metadata.labels.controller-revision-hash},{.metadata.deletionTimestamp},'
pod_fields=$pod_fields'{.status.containerStatuses[?(@.name=="paxos")].started},{.status.conditions[?(@.type=="Ready")].status}'

# describe REVISION: reads the fields of pods, and prints lines such as "paxos-0 (outdated, ready)".
describe() {
    awk -F, -v revision="$1" '{
        if ($3 != "") state = "stopping"
        else if ($4 != "true") state = "down"
        else if ($5 != "True") state = "unready"
        else state = "ready"
        printf "%s (%s, %s)\n", $1, $2 == revision ? "new" : "outdated", state
    }'
}

# outdated STATE: prints the name of one such pod, if there is any.
outdated() { echo "$pods" | sed -n "s/ (outdated, $1)//p" | tail -n 1; }

# all_are STATES
all_are() { [ "$(echo "$pods" | grep -cE ", ($1)\)")" = "$replicas" ]; }

# pause_has_timed_out POD: the members say so only while all of them are connected.
pause_has_timed_out() { kubectl exec "$1" -- paxos-rsm status 2>&1 | grep -q 'The pause has timed out'; }

shown='' has_replaced=''
while sleep 0.5; do
    fields=$(kubectl get statefulset paxos -o jsonpath="$set_fields")
    read -r generation observed replicas revision <<END
$fields
END
    if [ "$generation" != "$observed" ]; then continue; fi # the controller has yet to see the change
    fields=$(kubectl get pods -l app=paxos -o jsonpath="{range .items[*]}$pod_fields{\"\\n\"}{end}")
    pods=$(printf %s "$fields" | describe "$revision")
    [ "$pods" = "$shown" ] || echo "$pods" | paste -sd ' '
    shown=$pods

    next=$(outdated down)
    if [ -z "$next" ] && all_are 'ready|unready'; then next=$(outdated unready); fi
    if all_are ready; then
        next=${next:-$(outdated ready)}
        [ -n "$next" ] || exit 0
    fi
    # After that timeout, the new pods vote but are unready. Only once, or code that never gets ready would reach all pods.
    if [ -z "$next$has_replaced" ] && all_are 'ready|unready'; then
        next=$(outdated ready)
        [ -z "$next" ] || pause_has_timed_out "$next" || next=''
    fi
    if [ -n "$next" ]; then
        kubectl delete pod "$next" --wait=false
        has_replaced=yes
    fi
done
