#!/bin/bash
# Offer three beds, book one, read the ward and its events, through `p2pledger api serve`. Needs curl and jq.
# Usage: TOKEN=... [API=http://127.0.0.1:7416] bash with_curl.sh WARD
set -euo pipefail
beds() { curl -sS --fail-with-body -H "Authorization: Bearer $TOKEN" "${API:-http://127.0.0.1:7416}/v1/contracts/beds/$1" "${@:2}"; }

cursor=$(beds actions/offer --json "{\"ward\": $1, \"beds\": 3}" | jq -r .cursor)
beds actions/book --json "{\"ward\": $1}" -H "Idempotency-Key: booking-$1" > /dev/null
beds "tables/wards/row?key=$1" | jq -r '"free: \(.value.free)"'
for _ in offer booking; do
    page=$(beds "events?cursor=$cursor&limit=1&wait=30") && cursor=$(jq -r .next <<< "$page")
    jq -r '.events[] | "\(.name) \(.fields.free)"' <<< "$page"
done
