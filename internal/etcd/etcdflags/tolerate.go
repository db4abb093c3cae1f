package etcdflags

import (
	"fmt"
	"log/slog"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"holdfast.dev/holdfast/internal/base/config"
)

// bareURLs removes the user info, query and fragment from each URL in a list. etcd ignores these
// parts, and a password in an advertised URL would be visible to every client.
func bareURLs(list string) string {
	parts := strings.Split(list, ",")
	for i, s := range parts {
		u, err := url.Parse(strings.TrimSpace(s))
		if err != nil || u.Scheme != "http" && u.Scheme != "https" {
			continue
		}
		if u.User != nil || u.RawQuery != "" || u.ForceQuery || u.Fragment != "" {
			parts[i] = (&url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path}).String()
		}
	}
	return strings.Join(parts, ",")
}

// tolerate corrects invalid values that do not prevent etcd from starting, and logs the values used
// instead.
func (p *parser) tolerate() {
	c := p.config
	fresh := config.Etcd()
	instead := func(format string, args ...any) { p.note(slog.LevelWarn, fmt.Sprintf(format, args...)) }
	if i := slices.Index(c.Log.Outputs, "systemd/journal"); i >= 0 {
		c.Log.Outputs[i] = "stderr"
		instead("--log-outputs=systemd/journal is treated as stderr, which systemd sends to the journal")
	}
	if m := c.Web.MetricsLevel; m != "basic" && m != "extensive" {
		c.Web.MetricsLevel = fresh.Web.MetricsLevel
		instead("--metrics must be basic or extensive; using basic")
	}
	if n := c.Auth.BcryptCost; n < 4 || n > 31 {
		c.Auth.BcryptCost = fresh.Auth.BcryptCost
		instead("--bcrypt-cost must be between 4 and 31 (set to %d); using %d", n, c.Auth.BcryptCost)
	}
	if c.Limits.MaxTxnOps == 0 {
		c.Limits.MaxTxnOps = fresh.Limits.MaxTxnOps
		instead("--max-txn-ops=0 would reject every transaction; using %d", c.Limits.MaxTxnOps)
	}
	if strings.HasPrefix(c.Auth.Token, "simple,") {
		c.Auth.Token = "simple"
		instead("--auth-token=simple takes no options; the text after it has no effect")
	}
}

// normalizeYAMLScalar converts YAML 1.1 spellings, which etcd's configuration file accepts, to flag
// syntax. For example, yes and on mean true, no and off mean false, and 8e9 is an integer.
func normalizeYAMLScalar(n *yaml.Node) (string, bool) {
	switch strings.ToLower(n.Value) {
	case "yes", "on", "y":
		return "true", true
	case "no", "off", "n":
		return "false", true
	}
	f, err := strconv.ParseFloat(n.Value, 64)
	if err != nil || f != math.Trunc(f) || math.Abs(f) >= 1<<53 {
		return "", false
	}
	return strconv.FormatInt(int64(f), 10), true
}
