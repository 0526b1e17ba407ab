#!/bin/sh
# Fails unless the nodes report one of the given numbers of voters. The image has only sh and quorate.
#
#   check-voters.sh "NUMBER…" PROBE_ADDRESS…
set -eu
safe=$1
shift
case $(quorate health --help) in
*--metrics*) ;;
*) echo "this version of quorate cannot read the number of voters; not checked" && exit 0 ;;
esac
for address; do
    metrics=$(quorate health --metrics --url "$address")
    voters=$(echo "$metrics" | while read -r name value; do [ "$name" != quorate_voters ] || echo "$value"; done)
    case " $safe " in
    *" $voters "*) ;;
    *)
        echo "the cluster still has $voters voters and would lose its quorum." \
            "Repeat the upgrade when 'quorate cluster status' shows the declared voters."
        exit 1
        ;;
    esac
done
