#!/bin/sh
# Fails if a node would reject the files in QUORATE_CLUSTER_SETTINGS_FILE or QUORATE_USERS_FILE.
# The doctor's other findings concern this pod, and do not count. With a loopback peer port it needs no secret.
report=$(QUORATE_PEER_BIND=127.0.0.1:16379 quorate doctor --config /dev/null 2>&1)
case $report in
*'Evidence: cluster-settings-file: '* | *'Evidence: users-file: '*) echo "$report" && exit 1 ;;
esac
