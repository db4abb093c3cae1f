# The listed mode. Members have neither gossip nor the Consul API, as in a new site.
listed_flags() { echo "$(list_flag "$1") $(identity "$1") $(sed 's/--listen-gossip.*//' "$W/$1/listen")"; }
configure() { echo "$2" >"$W/$1/list.new" && mv "$W/$1/list.new" "$W/$1/list.yaml"; } # HOST TEXT
contains_secret() { grep -qF -- "$(<"$1")" "${@:2}"; } # SECRET-FILE FILE...
reports() { # HOST TEXT: `status --check` fails with the text
	local said
	! said=$(on "$1" status --check 2>&1) && [[ $said == *"$2"* ]] || { echo "$said"; return 1; }
}
times_set_aside() { grep -c "set this member's data aside" "$W/$1/log" || true; }
