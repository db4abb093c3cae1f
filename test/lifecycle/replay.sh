# The rest stands in for what the test does in Go. It needs jq and dig.
fault() { echo "FAULT: $*" >&2; exit 1; }
must() { "$@" || fault "failed: $*"; }
refused() { ! "$@" || fault "was not refused: $*"; }
await() {
	local end=$((SECONDS + PATIENCE))
	until "$@" >/dev/null 2>&1; do
		((SECONDS < end)) || { "$@"; fault "did not happen: $*"; }
		sleep 0.2
	done
}
is() { "${@:2}" | jq -e "$1"; } # FILTER COMMAND...
differs() { [ "$("${@:2}")" != "$1" ]; }
resolves() { dig +short -p "$1" @127.0.0.1 "$2" | grep -x 127.0.0.1; } # PORT NAME
now() { date -u +%FT%T.%NZ; }

start() { daemon "$@" & echo $! >"$W/$1/pid"; }
exited() { ! kill -0 "$(<"$W/$1/pid")" 2>/dev/null; }
stop() { exited "$1" || kill -"${2:-TERM}" "$(<"$W/$1/pid")"; await exited "$1"; }
crash() { stop "$1" KILL; }
signal() { kill -"$1" "$(<"$W/$2/pid")"; }
serves() { on "$1" ctl --endpoints "$(url "$1")" get anything; }
accepts() { on "$1" ctl --endpoints "$(url "$1")" put probe probe; }
put() { on "$1" ctl --endpoints "$(url "$1")" put "$2" "$2" -w json | jq -e .header.revision; }

# A history is a file of acknowledged writes, "REVISION KEY" on each line, beside a file of sent keys.
writer() {
	local n=0 host history revision
	while sleep 0.05; do
		(
			flock 9
			read -r host history <"$W/target" && [ "$host" != nowhere ] || exit
			echo "data/$n" >>"$W/sent.$history"
			revision=$(put "$host" "data/$n" 2>/dev/null) || exit
			echo "$revision data/$n" >>"$W/acked.$history"
		) 9>"$W/lock"
		n=$((n + 1))
	done
}
write_to() { (flock 9; touch "$W/acked.$2" "$W/sent.$2"; echo "$1 $2" >"$W/target") 9>"$W/lock"; }
newest() { tail -1 "$W/acked.$1" | cut -d' ' -f1; }
writes() { local n=$(($(wc -l <"$W/acked.$2") + $1)); await awk "END { exit NR < $n }" "$W/acked.$2"; }
data() {
	on "$1" ctl --endpoints "$(url "$1")" get --prefix data/ -w json |
		jq -r '.kvs[]? | "\(.mod_revision) \(.key | @base64d)"' | sort -n
}
branch() { data "$1" | tee "$W/acked.$2" | cut -d' ' -f2 >"$W/sent.$2"; }
holds() { # HOST HISTORY AT-LEAST-REVISION [AT-MOST-REVISION]
	data "$1" >"$W/found"
	awk -v least="$3" -v most="$4" '
		FILENAME ~ /sent/ { sent[$1] }
		FILENAME ~ /found/ { found[$0]; if ($1 > least) least = $1 }
		FILENAME ~ /found/ && (!($2 in sent) || most && $1 > most) { print "unexpected:", $0; bad = 1 }
		FILENAME ~ /acked/ && $1 <= least && !($0 in found) { print "missing:", $0; bad = 1 }
		END { exit bad }' "$W/sent.$2" "$W/found" "$W/acked.$2"
}

case $PROGRAM in
etcd)
	serves() { ctl "$1" get anything; }
	put() { ctl "$1" put "$2" "$2" -w json | jq -e .header.revision; }
	data() { ctl "$1" get --prefix data/ -w json | jq -r '.kvs[]? | "\(.mod_revision) \(.key | @base64d)"' | sort -n; }
	;;
consul) # A restore changes indexes, so the number of a key stands in for its revision.
	serves() { v1 "$1" 'catalog/nodes?consistent'; }
	put() { v1 "$1" "kv/$2" -X PUT -d "$2" | grep -q true && echo $((${2#data/} + 1)); }
	data() { v1 "$1" 'kv/data/?keys&consistent' | jq -r '.[] | "\(.[5:] | tonumber + 1) \(.)"' | sort -n; }
	;;
esac

W=$(mktemp -d)
cd "$W" || exit 2
unset XDG_CONFIG_HOME
trap 'kill -9 $(jobs -p) 2>/dev/null; wait 2>/dev/null; umount "$W/disk" 2>/dev/null; rm -rf "$W"' EXIT
write_to nowhere 0
writer &
