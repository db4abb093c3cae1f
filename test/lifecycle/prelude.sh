# Each host is a directory below $W with its own home, binary and ports.
host() { # NAME BINARY CLIENT-PORT PEER-PORT PUBLIC-PORT GOSSIP-PORT CONSUL-PORT
	mkdir -p "$W/$1"
	provision "$1"
	ln -sf "$2" "$W/$1/holdfast"
	echo "https://127.0.0.1:$3" >"$W/$1/url"
	echo "--listen-client https://127.0.0.1:$3 --listen-peer https://127.0.0.1:$4" \
		"--listen-public https://127.0.0.1:$5 --listen-gossip 127.0.0.1:$6" \
		"--listen-consul https://127.0.0.1:$7" >"$W/$1/listen"
}
admin_socket() { find "$W/$1/.config" -type s; }
url() { echo "$(<"$W/$1/url")"; }
# After the move to a key provider, an empty host gets the KEK source that the move has produced.
provision() { [ ! -e "$W/source" ] || install -m 0400 "$W/source" "$W/$1/kek"; }
kek() { [ ! -e "$W/$1/kek" ] || echo "--seal-kek file:$W/$1/kek"; }
identity() { echo "--name $1 --data-dir $W/$1/data --advertise-host 127.0.0.1 $(kek "$1")"; }
list_flag() { [ ! -e "$W/$1/list.yaml" ] || echo "--config $W/$1/list.yaml"; }
write_list() { # HOST...
	local h list=
	for h; do list+="'$h=$(listens "$h" public | cut -d/ -f3)', "; done
	for h; do
		echo "cluster: {members: [$list], secret-file: ../listed/join-secret}" >"$W/$h/list.new"
		mv "$W/$h/list.new" "$W/$h/list.yaml"
	done
}
write_site() { # HOST [HISTORY CODE-FILE]: a list of one with the backup section in HOST/files
	echo "cluster: {members: ['$1=$(listens "$1" public | cut -d/ -f3)'], secret-file: files/join-secret," \
		"backup: {to: $W/backups, $(grep public-key: "$W/$1/files/holdfast.yaml")}" \
		"${2:+, restore: {history: '$2', code-file: $W/$3\}}}" >"$W/$1/list.new"
	mv "$W/$1/list.new" "$W/$1/list.yaml"
}
copy_disk() { # FROM TO
	wipe "$2"
	(cd "$W/$1" && shopt -s nullglob && cp -af .config data* kek* list.y[a]ml "$W/$2")
}
flags() { echo "$(identity "$1") $(list_flag "$1") $(<"$W/${2:-$1}/listen")"; } # HOST [HOST-WHOSE-PORTS]
credentials() { echo "--cacert $W/$1/ca.pem --cert $W/$1/cert.pem --key $W/$1/key.pem"; }
wipe() { rm -rf "$W/$1"/data* "$W/$1/.config" "$W/$1"/kek*; provision "$1"; }

# on HOST ARGUMENT... runs holdfast on a host. With CTRL_C set, it is interrupted after so many seconds.
on() { typed "$1" "$W/$1/holdfast" "${@:2}"; }
typed() { HOME=$W/$1 ${CTRL_C:+timeout --preserve-status -s INT $CTRL_C} "${@:2}"; } # HOST PROGRAM ARGUMENT...
daemon() { HOME=$W/$1 exec "$W/$1/${PROGRAM:-holdfast}" "${@:2}" >"$W/$1/log" 2>&1; }
apply_rest() { on "$1" apply "${@:2}" || [ $? = 3 ]; } # HOST ARGUMENT...; accepts skipped entries
logged() { grep -qiE "$2" "$W/$1/log"; } # HOST PATTERN

context() { # HOST FIELD
	awk -v field="$2:" '$1 == "current:" { current = $2 } $2 == "name:" { name = $3 }
		name == current && $1 == field { print $2 }' "$W/$1/.config/holdfast/client.yaml"
}
copy_admin() { # HOST DIRECTORY
	local cert
	cert=$(context "$1" cert-file) && mkdir -p "$2" &&
		cp "$cert" "$(context "$1" key-file)" "$(context "$1" ca-file)" "${cert%/*}/renew.yaml" "$2"
}
renew_at() { # HOST FROM-DIRECTORY TO-DIRECTORY
	rm -rf "$3" && cp -r "$2" "$3" && sed -Ei "s|127.0.0.1:[0-9]+|$(listens "$1" public | cut -d/ -f3)|" "$3/renew.yaml" &&
		on desk cert renew "$3"
}
admin_curl() { # HOST [CURL-ARGUMENT...]
	curl -sS --fail-with-body -m 30 --cacert "$(context "$1" ca-file)" --cert "$(context "$1" cert-file)" \
		--key "$(context "$1" key-file)" -H 'Content-Type: application/json' "${@:2}"
}
api() { admin_curl "$1" "$(url "$1")/holdfast/v1/$2" "${@:3}"; } # HOST PATH [CURL-ARGUMENT...]

# Service discovery under `holdfast server`.
agent_host() { mkdir "$W/$1" && ln -s "$2" "$W/$1/holdfast" && echo "$3" >"$W/$1/url"; } # NAME BINARY URL
listens() { sed -E "s/.*--listen-$2 ([^ ]*).*/\1/" "$W/$1/listen"; }
member_v1() { admin_curl "$1" "$(listens "$1" consul)/v1/$2"; }
agent_v1() { curl -sS --fail-with-body -m 30 -H "X-Consul-Token: admin-of-$1" "$(url "$1")/v1/$2" "${@:3}"; }
register() { agent_v1 "$1" agent/service/register -X PUT -d "{\"Name\":\"$2\",\"Tags\":[\"$3\"]}"; } # AGENT SERVICE TAG
meddle() ( # AGENT KEY: tries to read the keyring and to change the cluster
	register "$1" intruder intruder &
	agent_v1 "$1" event/fire/intruder -X PUT &
	agent_v1 "$1" operator/keyring &
	agent_v1 "$1" operator/keyring -d "{\"Key\":\"$2\"}" &
	wait
)

# incrementals CLUSTER lists the incremental backups of a cluster, the newest first.
incrementals() { ls -t "$W/backups/$1"-*.log.age; }
corrupt() { printf 'corrupt!' | dd of="$1" bs=1 seek=$(($(stat -c %s "$1") - 24)) conv=notrunc status=none; }

code_id() { on "$1" backup status -o json | grep -oE '"code": ?"[^"]*"'; }
secret_since() { api "$1" cluster-secret >secret && sed -En 's/.*"since": ?"([^"]*)".*/\1/p' secret; }
said_revision() { grep -oE '^restored.* revision [0-9]+|"revision": ?[0-9]+' said | head -1 | grep -oE '[0-9]+$'; }

# copy_running FROM TO fails if the member has added or removed a file meanwhile. A copy with the
# state from before a flush and the log from after it is incomplete, and no member accepts it.
copy_running() {
	local before
	rm -rf "$2" && before=$(ls -R "$1") && cp -r --sparse=always "$1" "$2" && [ "$(ls -R "$1")" = "$before" ]
}
