package layout

import (
	"flag"
	"fmt"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "write the tables of docs/formats/data-directory.md instead of comparing them")

func TestLookup(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]string{
		"state-0": "state-{N}", "state-12": "state-{N}", "state-01": "", "state-1.bak": "", "state-": "",
		"CURRENT": "CURRENT", "CURRENT.ids": "CURRENT.ids", "CURRENT.later": "CURRENT.{NAME}", "CURRENT.old": "", "CURRENT.ids~": "",
		"KEYRING.tmp": "{NAME}.tmp", "KEYRING.copy": "", "notes.txt": "", "member": "member", "pki/member": "pki/member",
		"pki/peer-auto-tls.pem": "pki/{SIDE}-auto-tls.pem", "pki/agent-ttl-0a": "pki/agent-ttl-{HASH}", "pki/unknown": "",
	} {
		if got := Lookup(name).Name; got != want {
			t.Errorf("Lookup(%q) = %q, want %q", name, got, want)
		}
	}
}

func TestDeclarations(t *testing.T) {
	t.Parallel()
	placeholder := regexp.MustCompile(`\{\w+\}`)
	for i, f := range *declared {
		example := placeholder.ReplaceAllString(f.Name, "1")
		if got := Lookup(example); got != (*declared)[i] {
			t.Errorf("%s matches the declaration %q, want only its own", example, got.Name)
		}
		if dir, name := path.Split(example); dir != "" && !Lookup(path.Clean(dir)).Entries.MatchString(name) {
			t.Errorf("a key rotation would skip %s, want a name without a dot, or one that ends in .pem", f.Name)
		}
		if !strings.HasSuffix(f.Purpose, ".") {
			t.Errorf("the purpose of %s is %q, want a sentence", f.Name, f.Purpose)
		}
		if path.Dir(f.Name) == Sealed && f.Restore == Keep {
			t.Errorf("%s is declared as Keep, want Drop or Recreate, because a restore clears its directory", f.Name)
		}
		if path.Dir(f.Name) == Sealed && !f.Encrypted {
			t.Errorf("%s is not declared as encrypted, want every small file to be", f.Name)
		}
		if f.Encrypted && (f.SetAside == Pin || f.SetAside == Stay) {
			t.Errorf("%s is encrypted but stays behind, want it to be set aside with the data", f.Name)
		}
	}
}

// table returns the Markdown table of the files in dir. The small files are all encrypted and mostly
// shared, so their table omits these two columns and names only the exceptions.
func table(dir string) string {
	setAside := map[SetAside]string{Pin: "Pins", Stay: "Stays", Move: "Moves", Copy: "Copied", Share: "Shared"}
	restore := map[Restore]string{Keep: "Kept", Drop: "Dropped", Recreate: "Written"}
	encrypted := map[bool]string{false: "No", true: "Yes"}
	text := "| Name | Encrypted | Set aside | Restore | Purpose |\n|---|---|---|---|---|\n"
	if dir == Sealed {
		text = ""
	}
	small := map[Restore]string{}
	for _, f := range *declared {
		if path.Dir(f.Name) != dir {
			continue
		}
		name := strings.NewReplacer("{", "", "}", "").Replace(f.Name)
		switch {
		case dir != Sealed:
			text += fmt.Sprintf("| `%s` | %s | %s | %s | %s |\n", name, encrypted[f.Encrypted], setAside[f.SetAside], restore[f.Restore], f.Purpose)
		case f.SetAside != Share:
			small[f.Restore] += fmt.Sprintf("| `%s` | %s When the data is set aside, its treatment is *%s*. |\n", name, f.Purpose, setAside[f.SetAside])
		default:
			small[f.Restore] += fmt.Sprintf("| `%s` | %s |\n", name, f.Purpose)
		}
	}
	for _, r := range []Restore{Recreate, Keep, Drop} {
		if small[r] != "" {
			text += fmt.Sprintf("\n| %s by a restore | Purpose |\n|---|---|\n%s", restore[r], small[r])
		}
	}
	return text
}

func TestPage(t *testing.T) {
	t.Parallel()
	const page = "../../../docs/formats/data-directory.md"
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	want := string(text)
	for marker, dir := range map[string]string{"<!-- top level -->\n": ".", "<!-- small files -->\n": Sealed} {
		before, rest, _ := strings.Cut(want, marker)
		_, after, found := strings.Cut(rest, "<!-- end -->")
		if !found {
			t.Fatalf("%s has no table, want the lines %q and <!-- end -->", page, marker)
		}
		want = before + marker + table(dir) + "<!-- end -->" + after
	}
	if *rewrite {
		if err := os.WriteFile(page, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if string(text) != want {
		t.Errorf("%s is out of date, want the tables that `make docs` writes", page)
	}
}
