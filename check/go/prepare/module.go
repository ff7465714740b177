package main

import (
	"cmp"
	gobuild "go/build"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// intoModule returns the lab's directory, or that of a copy in a module if the lab is in none.
// Until 2020, the course had no go.mod, and a lab imported "../labrpc" or "labrpc".
func intoModule(dir, work string) (string, error) {
	c := copier{from: filepath.Dir(dir), to: filepath.Join(work, "src"), copied: map[string]bool{}}
	if !c.hasPackage("labrpc") || !c.lacksModule(dir) {
		return dir, nil
	}
	// Since Go 1.22, which the course has required since 2025, each iteration has its own variable.
	version := "1.21"
	if c.hasPackage("raftapi") {
		version = "1.22"
	}
	if err := c.copy(filepath.Base(dir)); err != nil {
		return "", err
	}
	err := os.WriteFile(filepath.Join(c.to, "go.mod"), []byte("module lab\n\ngo "+version+"\n"), 0o600)
	return filepath.Join(c.to, filepath.Base(dir)), err
}

// A copier copies packages from the course's directory `src`.
type copier struct {
	from, to string
	copied   map[string]bool
}

func (c copier) hasPackage(name string) bool {
	files, _ := os.ReadDir(filepath.Join(c.from, name))
	return slices.ContainsFunc(files, func(it os.DirEntry) bool { return strings.HasSuffix(it.Name(), ".go") })
}

// lacksModule reports whether the lab has no go.mod, or imports in a way that none allows.
func (c copier) lacksModule(dir string) bool {
	file, _ := runGo(dir, "list", "-m", "-f", "{{.GoMod}}")
	lab, _ := gobuild.ImportDir(dir, 0)
	return strings.TrimSpace(string(file)) == "" || slices.Contains(lab.Imports, "../labrpc") ||
		slices.Contains(lab.Imports, "labrpc")
}

// resolve returns the package that an import names, or "" if that is none of the lab's.
func (c copier) resolve(user, imported string) string {
	if gobuild.IsLocalImport(imported) {
		return path.Join(user, imported)
	}
	if standard, err := gobuild.Import(imported, "", gobuild.FindOnly); err == nil && standard.Goroot {
		return ""
	}
	// The path may begin with the name of the module whose go.mod is missing.
	for rest := imported; rest != ""; _, rest, _ = strings.Cut(rest, "/") {
		if c.hasPackage(rest) {
			return rest
		}
	}
	return ""
}

// copy copies a package and all that it imports. Each line keeps its number.
func (c copier) copy(name string) error {
	if c.copied[name] {
		return nil
	}
	c.copied[name] = true
	entries, err := os.ReadDir(filepath.Join(c.from, name))
	if err = cmp.Or(err, os.MkdirAll(filepath.Join(c.to, name), 0o700)); err != nil {
		return err
	}
	for _, entry := range entries {
		if !strings.HasSuffix(entry.Name(), ".go") || strings.HasSuffix(entry.Name(), "_test.go") {
			continue
		}
		file, err := parse(filepath.Join(c.from, name, entry.Name()))
		if err != nil {
			return err
		}
		text := file.original
		for _, spec := range slices.Backward(file.syntax.Imports) {
			imported, _ := strconv.Unquote(spec.Path.Value)
			if own := c.resolve(name, imported); own != "" {
				text = text[:file.offset(spec.Path.Pos())] + strconv.Quote("lab/"+own) + text[file.offset(spec.Path.End()):]
				if err := c.copy(own); err != nil {
					return err
				}
			}
		}
		if err := os.WriteFile(filepath.Join(c.to, name, entry.Name()), []byte(text), 0o600); err != nil {
			return err
		}
	}
	return nil
}
