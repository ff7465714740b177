// Prepare compiles a lab together with the simulator, without changing any of the lab's files.
//
//	prepare LAB WORK
//
// WORK has the simulator's sources in huntsim/, and gets the program `lab`. The rewritten files
// reach the compiler through an overlay. On failure, the standard error says what to do.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/token"
	"go/version"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// A goPackage has the fields of `go list -json` that are needed here.
type goPackage struct {
	Dir, ImportPath, Name                       string
	GoFiles, TestGoFiles, XTestGoFiles, Imports []string
	Module                                      *struct{ Path, Dir, GoVersion string }
}

// An overlay maps the paths that the compiler sees to their contents. An empty one hides a file.
type overlay struct {
	work    string
	Replace map[string]string
}

func main() {
	if err := prepare(os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func prepare(dir, work string) error {
	dir, err := findLab(dir)
	if err != nil {
		return err
	}
	named := dir
	if dir, err = intoModule(dir, work); err != nil {
		return fmt.Errorf("the lab in %s does not compile; correct this error:\n%w", named, err)
	}
	// The student's other packages may share a lock with one that is not simulated, or use what the
	// simulator cannot rewrite. Most labs run without them too.
	buildErr := build(dir, work, true)
	if buildErr == nil || build(dir, work, false) == nil {
		return nil
	}
	// The compiler's words about the unchanged files are the clearest.
	if _, err := runGo(dir, "build", "-o", os.DevNull, "."); err != nil {
		return fmt.Errorf("the lab in %s does not compile; correct these errors:\n%w", named, err)
	}
	return buildErr
}

// findLab also accepts the directories above the lab, as the course lays them out.
func findLab(dir string) (string, error) {
	for _, below := range []string{"raft1", "raft", "src/raft1", "src/raft", "."} {
		lab := filepath.Join(dir, below)
		entries, _ := os.ReadDir(lab)
		isGo := func(entry os.DirEntry) bool { return strings.HasSuffix(entry.Name(), ".go") }
		if slices.ContainsFunc(entries, isGo) {
			return lab, nil
		}
	}
	return "", fmt.Errorf("there are no Go files in %s; name the directory that has raft.go", dir)
}

// runGo overrides a -race in the student's GOFLAGS, which would need a C compiler.
func runGo(dir, subcommand string, arguments ...string) ([]byte, error) {
	command := exec.Command("go", append([]string{subcommand, "-race=false"}, arguments...)...)
	command.Dir = dir
	output, err := command.Output()
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) {
		err = errors.New(strings.TrimSpace(string(exit.Stderr)))
	}
	return output, err
}

func list(dir, pattern string) (listed goPackage, err error) {
	output, err := runGo(dir, "list", "-json", pattern)
	if err == nil {
		err = json.Unmarshal(output, &listed)
	}
	return listed, err
}

func build(dir, work string, withHelpers bool) error {
	lab, err := list(dir, ".")
	if err != nil {
		return err
	}
	isLabrpc := func(imported string) bool { return path.Base(imported) == "labrpc" }
	position := slices.IndexFunc(lab.Imports, isLabrpc)
	if position < 0 || lab.Module == nil {
		return fmt.Errorf("the package in %s does not use labrpc; name the directory that has "+
			"raft.go, or trace your Raft as docs/learn/traces.md describes", dir)
	}
	labrpc, err := list(dir, lab.Imports[position])
	if err != nil {
		return err
	}
	files := &overlay{work, map[string]string{}}
	if err := errors.Join(files.addSimulator(lab), files.addLabrpc(lab, labrpc),
		files.addLab(lab, withHelpers)); err != nil {
		return err
	}
	encoded, err := json.Marshal(files)
	if err != nil {
		return err
	}
	listing := filepath.Join(work, "overlay.json")
	if err := os.WriteFile(listing, encoded, 0o600); err != nil {
		return err
	}
	_, err = runGo(dir, "test", "-c", "-vet=off", "-ldflags=-s -w", "-overlay", listing,
		"-o", filepath.Join(work, "lab"))
	if err != nil {
		return fmt.Errorf("the lab compiles, but not with the simulator; trace it with the kit "+
			"instead, as docs/learn/traces.md describes:\n%w", err)
	}
	return nil
}

func (o *overlay) add(seen, text string) error {
	o.Replace[seen] = filepath.Join(o.work, fmt.Sprintf("%d.go.txt", len(o.Replace)))
	return os.WriteFile(o.Replace[seen], []byte(text), 0o600)
}

func (o *overlay) addSimulator(lab goPackage) error {
	entries, err := os.ReadDir(filepath.Join(o.work, "huntsim"))
	for _, entry := range entries {
		seen := filepath.Join(lab.Module.Dir, "huntsim", entry.Name())
		o.Replace[seen] = filepath.Join(o.work, "huntsim", entry.Name())
	}
	return err
}

// addLabrpc sends each call through the simulated network.
func (o *overlay) addLabrpc(lab, labrpc goPackage) error {
	for _, name := range labrpc.GoFiles {
		file, err := parse(filepath.Join(labrpc.Dir, name))
		if err != nil {
			return err
		}
		if file.divertCall() {
			return o.add(file.path, file.text(lab))
		}
	}
	return fmt.Errorf("%s has no method ClientEnd.Call; restore the course's labrpc", labrpc.Dir)
}

func (o *overlay) addLab(lab goPackage, withHelpers bool) error {
	for _, name := range slices.Concat(lab.TestGoFiles, lab.XTestGoFiles) {
		o.Replace[filepath.Join(lab.Dir, name)] = ""
	}
	var constants strings.Builder
	hasMake := false
	for _, name := range lab.GoFiles {
		file, err := parse(filepath.Join(lab.Dir, name))
		if err != nil {
			return err
		}
		hasMake = hasMake || file.declares("Make")
		for _, constant := range file.smallConstants() {
			fmt.Fprintf(&constants, "%q: %s,\n", constant, constant)
		}
		// The persister keeps its real lock, because the simulator calls it at any moment.
		if file.declares("Persister") && !file.declares("Raft") {
			continue
		}
		file.simulate()
		if err := o.add(file.path, file.text(lab)); err != nil {
			return err
		}
	}
	if !hasMake {
		return fmt.Errorf("the package in %s has no function Make; name the directory that has "+
			"raft.go", lab.Dir)
	}
	directories := []string{filepath.ToSlash(lab.Dir)}
	if withHelpers {
		if err := o.addHelpers(lab, &directories); err != nil {
			return err
		}
	}
	test := fmt.Sprintf(`package %s
import (huntTesting "testing"; huntsim "%s/huntsim")
func TestHunt(t *huntTesting.T) { huntsim.Run(t, Make, map[string]interface{}{%s}, %#v) }
`, lab.Name, lab.Module.Path, constants.String(), directories)
	return o.add(filepath.Join(lab.Dir, "huntsim_test.go"), test)
}

// The course's packages are left as they are.
var coursePackage = regexp.MustCompile(`/(labrpc|labgob|raftapi|tester1)(/|$)`)

// addHelpers simulates the student's other packages that `user` imports, such as one for timers,
// and adds their directories to the list.
func (o *overlay) addHelpers(user goPackage, directories *[]string) error {
	for _, imported := range user.Imports {
		if !strings.HasPrefix(imported, user.Module.Path+"/") || coursePackage.MatchString(imported) {
			continue
		}
		helper, err := list(user.Dir, imported)
		if err != nil {
			return err
		}
		if helper.Module.Path != user.Module.Path || slices.Contains(*directories, filepath.ToSlash(helper.Dir)) {
			continue
		}
		var files []*source
		for _, name := range helper.GoFiles {
			file, err := parse(filepath.Join(helper.Dir, name))
			if err != nil {
				return err
			}
			files = append(files, file)
		}
		// A logger that starts a goroutine in its init function runs outside the simulation. That
		// function cannot be postponed, because the variables of other packages may depend on it.
		isOutside := func(file *source) bool {
			return file.declares("Persister") || (file.declares("init") && hasGoStatement(file.syntax))
		}
		if slices.ContainsFunc(files, isOutside) {
			continue
		}
		*directories = append(*directories, filepath.ToSlash(helper.Dir))
		for _, file := range files {
			file.simulate()
			if err := o.add(file.path, file.text(helper)); err != nil {
				return err
			}
		}
		if err := o.addHelpers(helper, directories); err != nil {
			return err
		}
	}
	return nil
}

// lacksGenerics reports whether the lab's go.mod is too old for calls to the simulator.
func (lab goPackage) lacksGenerics() bool {
	return version.Compare("go"+lab.Module.GoVersion, "go1.21") < 0
}

// declares reports whether the file has a top-level function or type with this name.
func (f *source) declares(name string) bool {
	return slices.ContainsFunc(f.syntax.Decls, func(declaration ast.Decl) bool {
		if group, ok := declaration.(*ast.GenDecl); ok {
			return slices.ContainsFunc(group.Specs, func(spec ast.Spec) bool {
				named, ok := spec.(*ast.TypeSpec)
				return ok && named.Name.Name == name
			})
		}
		function, ok := declaration.(*ast.FuncDecl)
		return ok && function.Recv == nil && function.Name.Name == name
	})
}

var mayBeLarge = regexp.MustCompile(`<<|\^|\*|Max|\d[\dxXa-fA-F_]{9}`)

// smallConstants returns the constants that could stand for a role or a status. Others may be too
// large to pass as a value.
func (f *source) smallConstants() (names []string) {
	for _, declaration := range f.syntax.Decls {
		group, ok := declaration.(*ast.GenDecl)
		if !ok || group.Tok != token.CONST {
			continue
		}
		isSmall := false
		for _, spec := range group.Specs {
			spec := spec.(*ast.ValueSpec)
			if len(spec.Values) > 0 {
				text := f.original[f.offset(spec.Values[0].Pos()):f.offset(spec.End())]
				isSmall = strings.Contains(text, "iota") || !mayBeLarge.MatchString(text)
			}
			for _, name := range spec.Names {
				if isSmall && name.Name != "_" {
					names = append(names, name.Name)
				}
			}
		}
	}
	return names
}
