package etcdflags

import (
	"fmt"
	"log/slog"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"holdfast.dev/holdfast/internal/base/config"
)

// bareURLs removes user, query and fragment from a list of URLs. Etcd ignores them, and every client would see a password in an advertised URL.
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

// tolerate corrects invalid values with which etcd would start nevertheless, and logs the values that are used instead.
func (p *parser) tolerate() {
	c := p.config
	fresh := config.Etcd()
	instead := func(format string, args ...any) { p.note(slog.LevelWarn, fmt.Sprintf(format, args...)) }
	if i := slices.Index(c.Log.Outputs, "systemd/journal"); i >= 0 {
		c.Log.Outputs[i] = "stderr"
		instead("--log-outputs=systemd/journal is taken for stderr, which a unit sends to the journal")
	}
	if m := c.Web.MetricsLevel; m != "basic" && m != "extensive" {
		c.Web.MetricsLevel = fresh.Web.MetricsLevel
		instead("--metrics knows basic and extensive; anything else is taken for basic")
	}
	if n := c.Auth.BcryptCost; n < 4 || n > 31 {
		c.Auth.BcryptCost = fresh.Auth.BcryptCost
		instead("--bcrypt-cost must be between 4 and 31 (set to %d); %d holds", n, c.Auth.BcryptCost)
	}
	if c.Limits.MaxTxnOps == 0 {
		c.Limits.MaxTxnOps = fresh.Limits.MaxTxnOps
		instead("--max-txn-ops=0 would refuse every transaction; %d holds", c.Limits.MaxTxnOps)
	}
	if strings.HasPrefix(c.Auth.Token, "simple,") {
		c.Auth.Token = "simple"
		instead("--auth-token=simple takes no options; what follows it has no effect")
	}
}

// otherWords converts values with another spelling in YAML 1.1, which etcd's file uses, to text for flags: yes and on mean true, no and off mean
// false, and 8e9 is an integer.
func otherWords(n *yaml.Node) (string, bool) {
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
