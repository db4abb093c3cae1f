package etcdflags

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "write docs/compat/etcd-flags.md from the tables instead of comparing it with them")

// TestFlagsPage keeps docs/compat/etcd-flags.md equal to the tables: a flag that changes its class or its message cannot
// leave the page behind.
func TestFlagsPage(t *testing.T) {
	t.Parallel()
	page := filepath.Join("..", "..", "..", "docs", "compat", "etcd-flags.md")
	want := flagsPage()
	if *rewrite {
		if err := os.WriteFile(page, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	if string(got) == want {
		return
	}
	have, need := strings.Split(string(got), "\n"), strings.Split(want, "\n")
	for i, line := range need {
		if i >= len(have) || have[i] != line {
			t.Errorf("line %d should be:\n%s", i+1, line)
			break
		}
	}
	t.Error("docs/compat/etcd-flags.md does not say what the tables say; run: go test ./internal/etcd/etcdflags -run TestFlagsPage -rewrite")
}

// TestFlagsPageIsWhole finds every name that a command line may have on the page.
func TestFlagsPageIsWhole(t *testing.T) {
	t.Parallel()
	page := flagsPage()
	newParser(Options{}).set.VisitAll(func(f *flag.Flag) {
		if !strings.Contains(page, "`--"+f.Name+"`") {
			t.Errorf("--%s is not on the page", f.Name)
		}
	})
	for _, g := range knownGates() {
		if !strings.Contains(page, "`"+g.name+"`") {
			t.Errorf("feature gate %s is not on the page", g.name)
		}
	}
}

// asInEtcd lists the flags whose help adds nothing to etcd's, so that the page only names them.
const asInEtcd = `name heartbeat-interval election-timeout listen-peer-urls listen-client-urls
	listen-client-http-urls max-txn-ops max-concurrent-streams grpc-keepalive-min-time
	grpc-keepalive-interval grpc-keepalive-timeout socket-reuse-port socket-reuse-address
	enable-grpc-gateway initial-advertise-peer-urls initial-cluster initial-cluster-token
	advertise-client-urls strict-reconfig-check auto-compaction-retention auto-compaction-mode
	discovery-token discovery-endpoints discovery-dial-timeout discovery-keepalive-time
	discovery-keepalive-timeout discovery-srv discovery-srv-name client-cert-allowed-hostname
	cert-file key-file client-cert-auth client-cert-file client-key-file auto-tls peer-cert-file
	peer-key-file peer-client-cert-auth peer-client-cert-file peer-client-key-file peer-auto-tls
	peer-cert-allowed-cn peer-cert-allowed-hostname peer-skip-client-san-verification
	self-signed-cert-validity cipher-suites tls-min-version tls-max-version cors host-whitelist
	auth-token bcrypt-cost auth-token-ttl enable-pprof metrics listen-metrics-urls log-level
	log-format enable-log-rotation warning-unary-request-duration enable-distributed-tracing
	distributed-tracing-service-name distributed-tracing-instance-id corrupt-check-time
	watch-progress-notify-interval warning-apply-duration max-learners`

// alsoForV2 lists the flags of v3 discovery that have etcd's meaning, and also apply to v2 discovery.
const alsoForV2 = `discovery-request-timeout discovery-insecure-skip-tls-verify discovery-cert
	discovery-key discovery-cacert discovery-user discovery-password`

// keyOf maps flags to the keys whose description in docs/reference/configuration.md applies to them.
var keyOf = map[string]string{
	"snapshot-count":              "raft.snapshot-count",
	"snapshot-catchup-entries":    "raft.snapshot-catchup-entries",
	"quota-backend-bytes":         "limits.quota-bytes",
	"disk-reserve-bytes":          "limits.reserve-bytes",
	"max-request-bytes":           "limits.max-request-bytes",
	"compaction-batch-limit":      "compaction.batch-limit",
	"compaction-sleep-interval":   "compaction.sleep-interval",
	"seal-scrub-bytes-per-second": "seal.scrub-bytes-per-second",
	"audit-prefixes":              "audit.prefixes",
	"audit-to":                    "audit.to",
}

// flagsPage is the page as the tables have it.
func flagsPage() string {
	var b strings.Builder
	b.WriteString(flagsHead)
	p := newParser(Options{Stderr: &b})
	var unused groups
	keyed := ""
	for _, section := range sections() {
		var same, v2 []string
		rows := ""
		for _, s := range table() {
			if s.section != section {
				continue
			}
			def := ""
			if v, ok := p.bindings[s.name]; ok && v.String() != "" {
				def = "`" + v.String() + "`"
			}
			name := strings.TrimSuffix("`--"+s.name+"` ("+def+")", " ()")
			if s.class == honoured && slices.Contains(strings.Fields(asInEtcd), s.name) {
				same = append(same, name)
				continue
			}
			if s.class == honoured && slices.Contains(strings.Fields(alsoForV2), s.name) {
				v2 = append(v2, name)
				continue
			}
			if key := keyOf[s.name]; key != "" {
				keyed += fmt.Sprintf("| %s | `%s` |\n", name, key)
				continue
			}
			text := s.usage
			switch {
			case s.name == "feature-gates":
				text = "See the feature gates below."
			case s.why != "":
				text = strings.TrimPrefix(s.why, "--"+s.name+" has no effect: ")
			}
			if s.class == ignored {
				unused.add(name, text)
			} else {
				rows += fmt.Sprintf("| %s | %s |\n", cell(name), cell(text))
			}
		}
		fmt.Fprintf(&b, "\n## %s\n", section)
		if same != nil {
			fmt.Fprintf(&b, "\nThese flags have etcd's meaning: %s.\n", strings.Join(same, ", "))
		}
		if v2 != nil {
			fmt.Fprintf(&b, "\nThese flags have etcd's meaning, and also apply to v2 discovery: %s.\n", strings.Join(v2, ", "))
		}
		if rows != "" {
			b.WriteString("\n| Flag | Description |\n|---|---|\n" + rows)
		}
	}
	b.WriteString("\n## Flags that set a key\n\nThese flags work like [configuration keys](../reference/configuration.md), with commas between the items of a list. " +
		"An unset flag has the key's default, although it reports the value in parentheses.\n\n| Flag | Key |\n|---|---|\n" + keyed)
	b.WriteString("\n## Ignored flags\n\nThese flags only log a warning.\n\n| Flag | Reason |\n|---|---|\n" + unused.rows())
	b.WriteString("\n## Ignored legacy flags\n\nAs in etcd, these obsolete flags are ignored with a warning.\n\n")
	var names []string
	for _, s := range table() {
		if s.section == legacy {
			names = append(names, "`--"+s.name+"`")
		}
	}
	b.WriteString(strings.Join(names, ", ") + "\n")
	b.WriteString("\n## Renamed flags\n\nEach of these flags logs a warning that names the replacement flag or feature gate. The following flags are treated as the same name without the `experimental-` prefix:\n\n")
	others := ""
	names = nil
	for _, a := range aliases() {
		switch {
		case a.gate != "":
			others += fmt.Sprintf("| `--%s` | `--feature-gates=%s=VALUE` |\n", a.old, a.gate)
		case a.old == "experimental-"+a.name:
			names = append(names, "`--"+a.old+"`")
		default:
			others += fmt.Sprintf("| `--%s` | `--%s` |\n", a.old, a.name)
		}
	}
	b.WriteString(strings.Join(names, ", ") + "\n\n| Flag | Treated as |\n|---|---|\n" + others)
	b.WriteString("\n## Removed flags\n\nWith one of these flags, the server exits with code 2, unless the flag is a boolean set to false. Its variable or file key only logs a warning. The exception is a `ca-file` setting without its replacement: a new member refuses to start, and an existing member reports an insecure setting.\n\n| Flag | Message |\n|---|---|\n")
	var messages groups
	gone := removed()
	for _, name := range slices.Sorted(maps.Keys(gone)) {
		messages.add("`--"+name+"`", gone[name])
	}
	b.WriteString(messages.rows())
	var honouredGates []string
	var reasons groups
	for _, g := range knownGates() {
		name := fmt.Sprintf("`%s` (%s, `%t`)", g.name, g.stage, g.def)
		if g.set != nil {
			honouredGates = append(honouredGates, name)
		} else {
			reasons.add(name, strings.TrimPrefix(g.note, "has no effect: "))
		}
	}
	b.WriteString("\n## Feature gates\n\nAn unknown gate is an error, as in etcd. `AllAlpha` and `AllBeta` apply to the gates that are not set explicitly. ")
	b.WriteString("Only these gates have an effect: " + strings.Join(honouredGates, ", ") + ".\n\n| Gate without effect | Reason |\n|---|---|\n" + reasons.rows())
	return b.String()
}

// groups collects the rows of a table, in which flags with the same text share a row.
type groups [][2]string

func (g *groups) add(name, text string) {
	if i := slices.IndexFunc(*g, func(row [2]string) bool { return row[1] == text }); i >= 0 {
		(*g)[i][0] += ", " + name
		return
	}
	*g = append(*g, [2]string{name, text})
}

func (g groups) rows() (text string) {
	for _, row := range g {
		text += fmt.Sprintf("| %s | %s |\n", cell(row[0]), cell(row[1]))
	}
	return text
}

// cell makes text fit into a table.
func cell(text string) string {
	return strings.ReplaceAll(strings.ReplaceAll(text, "|", `\|`), "\n", " ")
}

const flagsHead = `# The flags of ` + "`holdfast etcd`" + `

Every flag has a corresponding ` + "`ETCD_*`" + ` environment variable and configuration file key, as in etcd: ` + "`--data-dir`, `ETCD_DATA_DIR`, `data-dir`" + `. TLS and v3 discovery keys belong in the same sections of the file as in etcd.
This page is generated from the tables in internal/etcd/etcdflags. Defaults are in parentheses, and ` + "`holdfast etcd --help`" + ` describes every flag. Unless a flag is [ignored](#ignored-flags), it behaves as in etcd, except where its description says otherwise.

Holdfast accepts any configuration that etcd accepts, and logs a warning for settings that have no effect. This includes:

- Unknown environment variables that begin with ` + "`ETCD_`" + `. Their names are logged, but not their values.
- Unknown and duplicate keys in the configuration file. For a duplicate key, the last value is used. ` + "`<<`" + ` merges sections, and a section with an anchor is not reported as unknown.
- Extra commas in lists, upper case in log levels and configuration file keys, and ` + "`yes`, `no`, `on`, `off`" + ` as booleans in the file.
- TLS files for a plaintext listener.
`
