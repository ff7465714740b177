#!/usr/bin/env bash
# A tour of a cluster through the real etcdctl (3.5).
#
#     etcdctl_tour.sh HOST:PORT,HOST:PORT,HOST:PORT [--all]
#
# Name every member of a cluster that holds nothing of value and has no users: the tour compacts, moves the
# leader and erases the keys under tour/ and copy/. With --all it also saves a snapshot and turns authentication
# on and off, which raft-kv does not implement.
# $ETCDCTL names the program if it is not on the PATH. The last line is "N passed, M failed".
set -u
ENDPOINTS=${1:?usage: etcdctl_tour.sh ENDPOINTS}
PROGRAM=${ETCDCTL:-etcdctl}
unset ETCDCTL
IFS=, read -ra MEMBERS <<<"$ENDPOINTS"
passed=0 failed=0

on() { timeout 30 "$PROGRAM" --command-timeout=15s --dial-timeout=10s --endpoints="$1" "${@:2}"; }
e() { on "$ENDPOINTS" "$@"; }
everywhere() { for member in "${MEMBERS[@]}"; do on "$member" "$@"; done; }
root() { e --user root:pw "$@"; }
ann() { e --user ann:pw "$@"; }
field() { sed -n "s/^\"$1\" : //p"; } # of the output of -w fields
revision() { e get tour/ -w fields | field Revision; }
grant() { e lease grant "$1" | cut -d' ' -f2; }
# spawn NAME ARGUMENTS: runs etcdctl in the background, with its output in $TMP/NAME and its pid in $!.
spawn() { "$PROGRAM" --dial-timeout=10s --endpoints="$ENDPOINTS" "${@:2}" >"$TMP/$1" 2>&1 & }
stop() { kill -INT "$@" 2>/dev/null; sleep 0.5; kill -KILL "$@" 2>/dev/null; wait "$@" 2>/dev/null; }

# matches PATTERN COMMAND...: the output, its lines joined by spaces, must match the extended regular expression.
matches() {
    output=$("${@:2}" 2>&1 | grep -av '^{"level"' | tr -s '\n\t\0' ' ')
    output=${output% }
    [[ $output =~ $1 ]]
}
soon() {
    local deadline=$((SECONDS + 15))
    until matches "$@"; do ((SECONDS < deadline)) && sleep 0.2 || return 1; done
}
judge() {
    if "$1" "${@:3}"; then
        passed=$((passed + 1)) && echo "ok      $2"
    else
        failed=$((failed + 1)) && printf 'FAILED  %s\n        wanted /%s/\n        got    %s\n' "$2" "$3" "${output:0:600}"
    fi
}
check() { judge matches "$@"; }   # check NAME PATTERN COMMAND...
eventually() { judge soon "$@"; } # the same, tried for 15 seconds
txn() { printf '%s\n\n%s\n\n%s\n\n' "$@" | e txn; }

clean() {
    root auth disable
    for user in root ann; do e user delete $user; done
    for role in root reader; do e role delete $role; done
    e del --prefix tour/
    e del --prefix copy/
} >/dev/null 2>&1
check "the cluster answers" '"Revision" : [1-9]' e get tour/ -w fields
((failed == 0)) || { echo "0 passed, 1 failed" && exit 1; }
TMP=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null; clean; rm -rf "$TMP"' EXIT
clean

# Keys
check "put" '^OK$' e put tour/a 1
first=$(revision)
check "put --prev-kv" '^OK tour/a 1$' e put tour/a 2 --prev-kv
check "get: revisions and version" "\"CreateRevision\" : $first \"ModRevision\" : $((first + 1)) \"Version\" : 2 " e get tour/a -w fields
check "get --rev" '^tour/a 1$' e get tour/a --rev="$first"
e put tour/b 9 >/dev/null && e put tour/c 5 >/dev/null
check "get --prefix --keys-only" '^tour/a tour/b tour/c$' e get --prefix tour/ --keys-only
check "get --sort-by --order --limit" '^9 5$' e get --prefix tour/ --sort-by=VALUE --order=DESCEND --limit=2 --print-value-only
check "get --limit: more and count" '"More" : true "Count" : 3$' e get --prefix tour/ --limit=1 -w fields
eventually "get --consistency=s on every member" "^(5 ?){${#MEMBERS[@]}}$" everywhere get tour/c --consistency=s --print-value-only
check "del --prev-kv" '^1 tour/c 5$' e del tour/c --prev-kv
check "txn: success sees its own put" '^SUCCESS OK tour/t yes$' txn 'value("tour/a") = "2"' $'put tour/t yes\nget tour/t' 'put tour/t no'
check "txn: failure" '^FAILURE 1$' txn 'create("tour/a") = "0"' 'put tour/a 0' 'del tour/t'
check "txn: duplicate key" 'etcdserver: duplicate key given in txn request' txn 'version("tour/a") > "0"' $'put tour/d 1\nput tour/d 2' 'get x'

# Watches and compaction
spawn history watch tour/a --rev="$first" --prev-kv && watcher=$!
eventually "watch --rev --prev-kv" '^PUT tour/a 1 PUT tour/a 1 tour/a 2$' cat "$TMP/history"
e del tour/a >/dev/null
eventually "watch goes on live" ' DELETE tour/a 2 tour/a$' cat "$TMP/history"
stop $watcher
progress() { { echo "watch tour/b"; sleep 1; echo progress; sleep 1; } | e watch -i; }
eventually "watch -i: progress" "progress notify: $(revision)" progress
now=$(revision)
check "compaction" "^compacted revision $now$" e compaction "$now" --physical
eventually "get of a compacted revision" "^(Error: etcdserver: mvcc: required revision has been compacted ?){${#MEMBERS[@]}}$" everywhere get tour/a --rev="$first"
check "watch of a compacted revision" 'required revision has been compacted' e watch tour/a --rev="$first"
check "get of a future revision" 'required revision is a future revision' e get tour/a --rev=$((now + 100))

# Leases
lease=$(grant 600)
check "put --lease" '^OK$' e put tour/l 1 --lease="$lease"
check "lease timetolive --keys" 'TTL\(600s\), remaining\((5[0-9]{2}|600)s\), attached keys\(\[tour/l\]\)' e lease timetolive "$lease" --keys
eventually "lease list" "leases.* $lease" e lease list
check "lease keep-alive --once" 'keepalived with TTL\(600\)' e lease keep-alive --once "$lease"
check "lease revoke" "^lease $lease revoked$" e lease revoke "$lease"
check "a revoked lease's key is gone" '^$' e get tour/l
lease=$(grant 4)
spawn alive lease keep-alive "$lease" && keeper=$!
e put tour/l 2 --lease="$lease" >/dev/null && sleep 6
check "lease keep-alive outlasts the TTL" '^tour/l 2$' e get tour/l
stop $keeper
eventually "the lease expires" '^$' e get tour/l

# Locks and elections
check "lock runs a command" '^inside$' e lock tour/lock echo inside
spawn holder lock tour/lock && holder=$!
soon '^tour/lock/' cat "$TMP/holder"
spawn waiter lock tour/lock && waiter=$!
soon '"Count" : 2' e get --prefix tour/lock/ -w fields && sleep 0.5
check "lock: the second waits" '^tour/lock/[0-9a-f]+$' cat "$TMP/holder" "$TMP/waiter"
stop $holder
eventually "lock: then it is the second's" '^tour/lock/[0-9a-f]+$' cat "$TMP/waiter"
stop $waiter
spawn one elect tour/vote one && one=$!
eventually "elect" '^tour/vote/[0-9a-f]+ one$' cat "$TMP/one"
spawn listener elect --listen tour/vote && listener=$!
spawn two elect tour/vote two && two=$!
soon ' one$' cat "$TMP/listener"
stop $one
eventually "elect --listen sees the change" ' one tour/vote/[0-9a-f]+ two$' cat "$TMP/listener"
stop $listener $two

# Mirroring, into the same cluster
spawn mirror make-mirror --prefix tour/ --dest-prefix copy/ "${MEMBERS[0]}" && mirror=$!
eventually "make-mirror copies" '^copy/b 9$' e get copy/b
e put tour/m new >/dev/null
eventually "make-mirror follows" '^copy/m new$' e get copy/m
stop $mirror

# The cluster
n=${#MEMBERS[@]}
check "member list" "^([0-9a-f]+, started, [^ ]+, [^ ]+, [^ ]+, false ?){$n}$" e member list
check "endpoint health" "^([^ ]+ is healthy: [a-z :=]+[0-9.]+[^ ]+ ?){$n}$" e endpoint health
check "endpoint health --cluster" "^([^ ]+ is healthy: [a-z :=]+[0-9.]+[^ ]+ ?){$n}$" on "${MEMBERS[0]}" endpoint health --cluster
leaders() { e endpoint status | awk -F', ' -v is="$1" -v column="$2" '$5 == is { print $column }'; }
check "endpoint status: one leader" '^[0-9a-f]+$' leaders true 2
hashes() { e endpoint hashkv --rev="$(revision)" | awk -F', ' '{ n[$2]++ } END { for (hash in n) print n[hash], "agree" }'; }
eventually "endpoint hashkv" "^$n agree$" hashes
check "alarm list" '^$' e alarm list
check "alarm disarm" '^$' e alarm disarm
check "defrag" "^(Finished defragmenting etcd member[^ ]+ ?){$n}$" e defrag
if ((n > 1)); then
    transferee=$(leaders false 2 | head -1)
    check "move-leader" "^Leadership transferred from [0-9a-f]+ to $transferee$" e move-leader "$transferee"
    eventually "the leader has moved" "^$transferee$" leaders true 2
fi

finish() {
    echo "$passed passed, $failed failed"
    exit $((failed != 0))
}
[[ ${2-} == --all ]] || finish

check "snapshot save" "Snapshot saved at" on "${MEMBERS[0]}" snapshot save "$TMP/snapshot"

# Users and roles
check "auth enable without root" 'etcdserver: root user does not exist' e auth enable
check "user add" '^User root created$' e user add root:pw
check "role add" '^Role reader created$' e role add reader
check "role grant-permission" '^Role reader updated$' e role grant-permission reader read tour/ --prefix
check "role get" '^Role reader KV Read: \[tour/, tour0\) \(prefix tour/\) KV Write:$' e role get reader
e user add ann:pw >/dev/null
check "user grant-role" '^Role reader is granted to user ann$' e user grant-role ann reader
check "user list" '^ann root$' e user list
check "auth enable" '^Authentication Enabled$' e auth enable
check "auth status" '^Authentication Status: true' root auth status
check "no user, no read" 'etcdserver: user name is empty' e get tour/b
check "wrong password" 'etcdserver: authentication failed, invalid user ID or password' e --user ann:no get tour/b
check "the reader reads" '^tour/b 9$' ann get tour/b
check "the reader may not write" 'etcdserver: permission denied' ann put tour/b 0
eventually "the reader may not watch elsewhere" 'etcdserver: permission denied' ann watch copy/b
check "auth disable" '^Authentication Disabled$' root auth disable

finish
