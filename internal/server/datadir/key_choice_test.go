package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/layout"
)

// adviceFor returns the directory's advice with the reason of p.
func adviceFor(d *Dir, p problem.Problem) (admintypes.SealProblem, bool) {
	advice := d.Keys().Advice()
	if i := slices.IndexFunc(advice, func(a admintypes.SealProblem) bool { return a.Reason == p.Reason }); i >= 0 {
		return advice[i], true
	}
	return admintypes.SealProblem{}, false
}

func TestFirstStartOnVolumeNeedsKeyChoice(t *testing.T) {
	t.Parallel()
	consul := func(server, restore bool) *config.Config {
		c := config.ConsulAgent()
		c.Consul.Server, c.Bootstrap.Restore = server, restore
		return c
	}
	for name, test := range map[string]struct {
		config                      *config.Config
		configured, hasKey, hasData bool
		refused, advised            bool
	}{
		"etcd":              {config: config.Etcd(), refused: true},
		"Consul server":     {config: consul(true, false), refused: true},
		"restore of Consul": {config: consul(false, true), refused: true},
		"Consul client":     {config: consul(false, false)},
		"holdfast server":   {config: config.Server()},
		"chosen key":        {config: config.Etcd(), configured: true},
		"existing key file": {config: config.Etcd(), hasKey: true, advised: true},
		"existing member":   {config: config.Etcd(), hasKey: true, hasData: true, advised: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, parent := test.config, t.TempDir()
			c.DataDir = filepath.Join(parent, "data")
			if test.configured {
				c.Seal.KEK = "file:" + c.DataDir + ".kek"
			}
			var err error
			if test.hasKey {
				_, err = opened(t, c, Env{})
			}
			if !test.hasData {
				err = errors.Join(err, os.RemoveAll(c.DataDir), os.Mkdir(c.DataDir, 0o700))
			}
			if err != nil {
				t.Fatal(err)
			}

			d, err := Open(c, outsideData(Placement{Detached: true}))
			if test.refused {
				inside, _ := os.ReadDir(c.DataDir)
				beside, _ := os.ReadDir(parent)
				if !errors.Is(err, ErrKeyChoice) || len(inside) > 0 || len(beside) > 1 {
					t.Errorf("got %v with the files %v and %v, want a refusal that creates nothing", err, inside, beside)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			defer d.Close()
			if _, advised := adviceFor(d, problem.KEKOutsideVolume); advised != test.advised {
				t.Errorf("advised: %v, want %v", advised, test.advised)
			}
		})
	}
}

func TestDefaultKeyDoesNotFallBackToAnotherVolume(t *testing.T) {
	t.Parallel()
	c, env := config.Etcd(), outsideData(Placement{})
	c.DataDir, env.UserConfigDir = filepath.Join(t.TempDir(), "data"), t.TempDir()
	env.Mounts = func(_, key string) (Placement, error) {
		inHome := Within(env.UserConfigDir, key)
		return Placement{Detached: inHome, Denied: !inHome}, nil
	}

	if _, err := opened(t, c, env); !errors.Is(err, ErrKeyChoice) {
		t.Errorf("got %v, want %v", err, ErrKeyChoice)
	}
}

func TestKeyChoiceNamesAWritableLocation(t *testing.T) {
	t.Parallel()
	c, home := config.Etcd(), t.TempDir()
	c.DataDir = filepath.Join(t.TempDir(), "data")

	for writable, want := range map[string]string{
		filepath.Dir(c.DataDir): "--seal-kek file:" + c.DataDir + ".kek ",
		home:                    "--seal-kek file:" + home,
		c.DataDir:               "`install -d",
	} {
		env := outsideData(Placement{})
		env.UserConfigDir = home
		env.Mounts = func(_, key string) (Placement, error) {
			return Placement{Detached: true, Denied: !Within(writable, key)}, nil
		}
		if _, err := opened(t, c, env); !strings.Contains(hintOf(err), want) {
			t.Errorf("only %s is writable: got the hint %q, want %q", writable, hintOf(err), want)
		}
	}
}

func TestForgottenFlagNamesTheKeyInTheVolume(t *testing.T) {
	t.Parallel()
	c, env := config.Etcd(), outsideData(Placement{Detached: true})
	c.DataDir = filepath.Join(t.TempDir(), "data")
	inside := "file:" + filepath.Join(c.DataDir, insideName)
	c.Seal.KEK = inside
	if _, err := opened(t, c, env); err != nil {
		t.Fatal(err)
	}

	c.Seal.KEK = ""
	if _, err := opened(t, c, env); !strings.Contains(hintOf(err), "--seal-kek "+inside) {
		t.Errorf("got the hint %q, want it to name %s", hintOf(err), inside)
	}
}

func TestForgottenFlagNamesThePreviousKey(t *testing.T) {
	t.Parallel()
	c, env := config.Etcd(), outsideData(Placement{Detached: true})
	c.DataDir = filepath.Join(t.TempDir(), "data")
	chosen := "file:" + filepath.Join(t.TempDir(), "chosen.key")
	c.Seal.KEK = chosen
	if _, err := opened(t, c, env); err != nil {
		t.Fatal(err)
	}
	if keyPath(filepath.Join(c.DataDir, layout.Lock)) == "" {
		t.Skip("the file system has no extended attributes")
	}

	c.Seal.KEK = ""
	if _, err := opened(t, c, env); !strings.Contains(hintOf(err), "--seal-kek "+chosen) {
		t.Errorf("got the hint %q, want it to name %s", hintOf(err), chosen)
	}
}

func TestMemberThatIgnoredItsKeyStillOpens(t *testing.T) {
	t.Parallel()
	c, env := config.Etcd(), outsideData(Placement{})
	c.DataDir = filepath.Join(t.TempDir(), "data")
	if _, err := opened(t, c, env); err != nil {
		t.Fatal(err)
	}
	chosen := "file:" + filepath.Join(t.TempDir(), "chosen.key")

	c.Seal.KEK = chosen
	if _, err := opened(t, c, env); err == nil {
		t.Fatal("a member whose flag was never ignored has opened with another key")
	}

	env.FormerKEK = new("")
	for location, hint := range map[string]string{chosen: "--to " + chosen, "env:UNSET_KEY": "--to env:UNSET_KEY", "malformed": "correct --seal-kek"} {
		c.Seal.KEK = location
		d, err := Open(c, env)
		if err != nil {
			t.Fatalf("%s: %v", location, err)
		}
		if advice, _ := adviceFor(d, problem.KEKIgnored); !strings.Contains(advice.Hint, hint) {
			t.Errorf("%s: got the advice %+v, want %q", location, advice, hint)
		}
		if err := d.Close(); err != nil {
			t.Fatal(err)
		}
	}

	c.DataDir, c.Seal.KEK = filepath.Join(t.TempDir(), "new"), "malformed"
	if _, err := opened(t, c, env); err == nil {
		t.Error("a new member has ignored its key")
	}
}
