PROGRAM=consul
consul_host() { mkdir "$W/$1"; echo "http://127.0.0.1:$2" >"$W/$1/url"; }
cli() { CONSUL_HTTP_TOKEN=$TOKEN CONSUL_HTTP_ADDR=$(url "$1") typed "$1" "$W/$1/consul" "${@:2}"; }
v1() { curl -sS --fail-with-body -m 30 -H "X-Consul-Token: $TOKEN" "$(url "$1")/v1/$2" "${@:3}"; } # HOST PATH [CURL-ARGUMENT...]
with_token() { CONSUL_HTTP_TOKEN=$TOKEN "$@"; }
healthy() { with_token on "$1" status --check --endpoints "$(url "$1")"; }
offer() { [ "$(v1 "$1" "kv/$2" -m 1 -X PUT -d yes)" = true ]; } # HOST KEY
has() { [ "$(v1 "$1" "kv/$2?raw&consistent")" = yes ]; }
node_id() { v1 "$1" agent/self | grep -oE '"NodeID": ?"[^"]+"' | head -1 | cut -d'"' -f4 | grep .; }
term() { cli "$1" info | awk '$1 == "term" { print $3 }' | grep .; }
logged_key() { sed -En "s/.*key for TLS between agents.*fingerprint=([^ ]+).*/\1/p" "$W/$1/log" | tail -1; }
plaintext_rpc() { curl -s -m 10 --http2-prior-knowledge -X POST "http://$1/agent/1/servers" -o /dev/null || return 1; } # ADDRESS
leads() { cli "$1" info | grep -q 'leader = true'; }

