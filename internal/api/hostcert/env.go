package hostcert

import (
	"crypto/sha256"
	"fmt"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// EnvFile is the file with the client settings of an application, which `holdfast access add`
// writes next to its certificate. EnvHeading begins the first line of that file.
const (
	EnvFile    = "env"
	EnvHeading = "# Client settings of "
)

// envMark begins a comment with the digests of the address lines as Holdfast last wrote them. A
// line with another digest has been changed by the user.
const envMark = "# Holdfast keeps the addresses current unless you edit them:"

// Addresses are the addresses of a cluster that an EnvFile contains.
type Addresses struct {
	Endpoints []string // client URLs
	// Consul is the URL of one member's Consul API. It replaces a URL that is not on a member's host.
	// If Consul is empty, a URL whose host has left the cluster moves to the first endpoint's host.
	Consul string
}

// UpdateEnv writes the addresses to an EnvFile, if there is one, and reports whether an address
// has changed. edited has the outdated variables that it left alone, because the user may have set
// them.
func UpdateEnv(name string, a Addresses) (changed bool, edited []string, err error) {
	if info, err := os.Stat(name); err != nil || !info.Mode().IsRegular() || len(a.Endpoints) == 0 {
		return false, nil, nil
	}
	data, err := userfile.ReadFile(name, userfile.MaxSecret)
	if err != nil {
		return false, nil, err
	}
	text, changed, edited := a.Apply(string(data))
	if text == string(data) {
		return false, edited, nil
	}
	if err := atomicfile.Update(name, []byte(text), atomicfile.Attributes{}, 0o600); err != nil && changed {
		return false, edited, err
	}
	return changed, edited, nil
}

// Apply is like UpdateEnv for the content of the file. An address line without a digest, as earlier
// releases wrote it, gets one as soon as it equals the current address.
func (a Addresses) Apply(text string) (updated string, changed bool, edited []string) {
	if len(a.Endpoints) == 0 {
		return text, false, nil
	}
	lines := strings.SplitAfter(text, "\n")
	mark := slices.IndexFunc(lines, func(line string) bool { return strings.HasPrefix(line, envMark) })
	var known []string
	if mark >= 0 {
		known = strings.Fields(lines[mark][len(envMark):])
	} else if !strings.HasPrefix(text, EnvHeading) {
		return text, false, nil
	}
	digest := func(line string) string { return fmt.Sprintf("%.4x", sha256.Sum256([]byte(line))) }
	digests := envMark
	var previous []string // the endpoints in the file
	for i, whole := range lines {
		line := strings.TrimRight(whole, "\r\n")
		variable, value, _ := strings.Cut(line, "=")
		switch variable {
		case "HOLDFAST_ENDPOINTS", "ETCDCTL_ENDPOINTS":
			previous = append(previous, strings.Split(strings.Trim(value, "'"), ",")...)
			value = strings.Join(a.Endpoints, ",")
		case "CONSUL_HTTP_ADDR":
			value = a.consul(strings.Trim(value, "'"), previous)
		default:
			continue
		}
		adoptable := variable != "CONSUL_HTTP_ADDR" || mark < 0 && (value == a.Consul || hasHost(a.Endpoints, value))
		switch current := variable + "=" + shell.Quote(value); {
		case line == current && adoptable || slices.Contains(known, digest(line)):
			lines[i], digests = current+whole[len(line):], digests+" "+digest(current)
			changed = changed || line != current
		case line != current:
			edited = append(edited, variable)
		}
	}
	if mark >= 0 {
		lines[mark] = digests + lines[mark][len(strings.TrimRight(lines[mark], "\r\n")):]
	} else if digests != envMark {
		lines = slices.Insert(lines, 1, digests+"\n")
	}
	return strings.Join(lines, ""), changed, edited
}

func hostOf(text string) string {
	u, err := url.Parse(text)
	if err != nil {
		return ""
	}
	return u.Hostname()
}

// hasHost reports whether one of the endpoints has the host of a URL.
func hasHost(endpoints []string, text string) bool {
	return slices.ContainsFunc(endpoints, func(e string) bool { return hostOf(e) == hostOf(text) })
}

// consul returns the URL of the Consul API that replaces have.
func (a Addresses) consul(have string, previous []string) string {
	u, err := url.Parse(have)
	switch {
	case hasHost(a.Endpoints, have):
		return have
	case a.Consul != "":
		return a.Consul
	case err != nil || !hasHost(previous, have) || u.Port() == "" || hostOf(a.Endpoints[0]) == "":
		return have
	}
	u.Host = net.JoinHostPort(hostOf(a.Endpoints[0]), u.Port())
	return u.String()
}
