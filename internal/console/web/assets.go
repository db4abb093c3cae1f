package web

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"time"
)

//go:embed *.html static
var files embed.FS

// assetDir is the directory of the static files, both in files and below the console's root.
const assetDir = "static/"

// assetTypes does not depend on the host's MIME database, because browsers refuse a module with a
// wrong type.
var assetTypes = map[string]string{".js": "text/javascript; charset=utf-8", ".css": "text/css; charset=utf-8", ".svg": "image/svg+xml"}

// asset is a static file.
type asset struct {
	contentType, etag string
	data              []byte
}

// loadAssets returns the static files by path. The file sections.css joins the styles of sections.
func loadAssets(sections []Section) map[string]asset {
	assets := map[string]asset{}
	add := func(name string, data []byte) {
		sum := sha256.Sum256(data)
		assets[name] = asset{assetTypes[path.Ext(name)], fmt.Sprintf(`"%x"`, sum[:12]), data}
	}
	names, _ := fs.Glob(files, assetDir+"*") // reading embedded files cannot fail
	for _, name := range names {
		data, _ := files.ReadFile(name)
		add(name, data)
	}
	var styles []byte
	for _, s := range sections {
		data, _ := fs.ReadFile(s.Files, "style.css") // optional
		styles = append(styles, data...)
	}
	add(assetDir+"sections.css", styles)
	return assets
}

func (a asset) serve(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", a.contentType)
	w.Header().Set("Cache-Control", "no-cache")
	w.Header().Set("ETag", a.etag)
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(a.data))
}
