package certagent

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"time"

	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/certs"
)

// Config is the configuration of the agent.
type Config struct {
	Metrics      string        `yaml:"metrics"` // HOST:PORT on loopback; empty: off
	Certificates []Certificate `yaml:"certificates"`
}

// Certificate is one certificate that the agent keeps fresh.
type Certificate struct {
	Dir         string         `yaml:"dir"`          // as `holdfast ca issue --out` has written it
	Copy        Copies         `yaml:"copy"`         // more files with the same content
	Owner       string         `yaml:"owner"`        // user name or id; empty: files keep theirs
	Group       string         `yaml:"group"`        // likewise; empty, with an owner: the owner's
	Mode        string         `yaml:"mode"`         // octal, such as "0640"; empty: files keep theirs
	NewKey      bool           `yaml:"new-key"`      // a new key with each renewal
	RenewBefore certs.Duration `yaml:"renew-before"` // renew when so much is left, if that is before two thirds of the life
	Reload      []string       `yaml:"reload"`       // a command and its arguments, without a shell
	ReloadShell string         `yaml:"reload-shell"` // a line for sh -c
	ReloadLimit certs.Duration `yaml:"reload-limit"` // 0: a minute

	PasswordFile string `yaml:"password-file"` // of the copies in PKCS #12
	Legacy       bool   `yaml:"legacy"`        // see PKCS12
}

// Copies are files that a program reads, named as it wants.
type Copies struct {
	Cert     string `yaml:"cert"`
	Key      string `yaml:"key"`
	CA       string `yaml:"ca"`
	Combined string `yaml:"combined"` // certificates and key in one file

	PKCS12     string `yaml:"pkcs12"`     // the same in PKCS #12
	TrustStore string `yaml:"truststore"` // CA in PKCS #12
}

func (c Copies) names() (out []string) {
	for _, name := range []string{c.Cert, c.Key, c.CA, c.Combined, c.PKCS12, c.TrustStore} {
		if name != "" {
			out = append(out, name)
		}
	}
	return out
}

// ErrConfig is in the chain of errors about the configuration.
var ErrConfig = errors.New("the configuration of the certificate agent")

// ReadConfig reads a configuration file. Unknown keys are errors.
func ReadConfig(data []byte) (*Config, error) {
	c := new(Config)
	if err := userfile.DecodeYAML(data, c); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return c, c.Check()
}

// Paths returns the fields that are paths.
func (c *Config) Paths() (paths []*string) {
	for i := range c.Certificates {
		one := &c.Certificates[i]
		paths = append(paths, &one.Dir, &one.PasswordFile,
			&one.Copy.Cert, &one.Copy.Key, &one.Copy.CA, &one.Copy.Combined, &one.Copy.PKCS12, &one.Copy.TrustStore)
	}
	return paths
}

// Check returns an error that says what is wrong.
func (c *Config) Check() error {
	bad := func(format string, args ...any) error {
		return fmt.Errorf("%w: %s", ErrConfig, fmt.Sprintf(format, args...))
	}
	if c.Metrics != "" {
		host, _, err := net.SplitHostPort(c.Metrics)
		if err != nil {
			return bad("metrics: %q is not HOST:PORT", c.Metrics)
		}
		if ip := net.ParseIP(host); host != "localhost" && (ip == nil || !ip.IsLoopback()) {
			return bad("metrics: %s: the port knows neither encryption nor rights, so it is on loopback only, such as 127.0.0.1:2382", c.Metrics)
		}
	}
	if len(c.Certificates) == 0 {
		return bad("there is no certificate: give the directory that `holdfast ca issue --out DIR` has written")
	}
	taken := map[string]string{}
	for i := range c.Certificates {
		one := &c.Certificates[i]
		if one.Dir == "" {
			return bad("certificate %d has no dir: the directory that `holdfast ca issue --out DIR` has written", i+1)
		}
		for _, name := range append(one.Copy.names(), filepath.Join(one.Dir, CertFile)) {
			name = filepath.Clean(name)
			if other, ok := taken[name]; ok {
				return bad("%s is written for %s and for %s", name, other, one.Dir)
			}
			taken[name] = one.Dir
		}
		if err := one.check(); err != nil {
			return bad("%s: %v", one.Dir, err)
		}
	}
	return nil
}

func (c *Certificate) check() error {
	if len(c.Reload) > 0 && c.ReloadShell != "" {
		return errors.New("give reload or reload-shell, not both")
	}
	if wanted := c.Copy.PKCS12 != "" || c.Copy.TrustStore != ""; wanted != (c.PasswordFile != "") || c.Legacy && !wanted {
		return errors.New("the copies pkcs12 and truststore need password-file; that and legacy are for them only")
	}
	if c.RenewBefore < 0 || c.ReloadLimit < 0 {
		return errors.New("renew-before and reload-limit must not be negative")
	}
	_, err := c.attributes()
	return err
}

// attributes looks up owner and group.
func (c *Certificate) attributes() (a Attributes, err error) {
	if c.Mode != "" {
		mode, err := strconv.ParseUint(c.Mode, 8, 9)
		if err != nil || mode&0o400 == 0 {
			return a, fmt.Errorf("mode %q: octal and readable for the owner, such as \"0640\"", c.Mode)
		}
		if mode&0o007 != 0 {
			return a, fmt.Errorf("mode %q: everybody on the host could read the key", c.Mode)
		}
		a.Mode = fs.FileMode(mode)
	}
	if c.Owner == "" && c.Group == "" {
		return a, nil
	}
	a.Owned, a.UID, a.GID = true, os.Getuid(), os.Getgid()
	if c.Owner != "" {
		u, err := user.Lookup(c.Owner)
		if err != nil {
			if u, err = user.LookupId(c.Owner); err != nil {
				return a, fmt.Errorf("owner: there is no user %q", c.Owner)
			}
		}
		if a.UID, err = strconv.Atoi(u.Uid); err != nil {
			return a, fmt.Errorf("owner: %w", err)
		}
		if a.GID, err = strconv.Atoi(u.Gid); err != nil {
			return a, fmt.Errorf("owner: %w", err)
		}
	}
	if c.Group != "" {
		g, err := user.LookupGroup(c.Group)
		if err != nil {
			if g, err = user.LookupGroupId(c.Group); err != nil {
				return a, fmt.Errorf("group: there is no group %q", c.Group)
			}
		}
		if a.GID, err = strconv.Atoi(g.Gid); err != nil {
			return a, fmt.Errorf("group: %w", err)
		}
	}
	return a, nil
}

func (c *Certificate) reloadLimit() time.Duration {
	if c.ReloadLimit == 0 {
		return time.Minute
	}
	return time.Duration(c.ReloadLimit)
}
