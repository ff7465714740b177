package main

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// A source is a file with the edits that hand its concurrency to the simulator. No edit adds or
// removes a line, so the places in a report are those in the student's file.
type source struct {
	path, original string
	positions      *token.File
	syntax         *ast.File
	edits          []edit
	// The paths of the imported packages, by their names in this file.
	imports map[string]string
	// Declarations that keep the imports in use, although the edits replace their uses.
	uses []string
}

type edit struct {
	start, end int
	text       string
}

// The types and functions that the simulator has its own versions of, by package.
var (
	simulatedTypes = map[string]string{
		"sync":                           "Mutex RWMutex Cond WaitGroup Once",
		"time":                           "Timer Ticker",
		"github.com/sasha-s/go-deadlock": "Mutex RWMutex Cond WaitGroup Once",
	}
	simulatedFunctions = map[string]string{
		"sync":      "NewCond OnceFunc OnceValue OnceValues",
		"context":   "AfterFunc WithTimeout WithDeadline",
		"net/http":  "ListenAndServe",
		"os/signal": "Notify",
		"time":      "Now Sleep After AfterFunc NewTimer NewTicker Tick",
		"fmt":       "Print Printf Println",
		"log":       "Fatal Fatalf Fatalln",
		"os":        "Exit",
	}
)

// The top-level functions of math/rand/v2 cannot be seeded, so they become methods of a generator.
const randomFunctions = "Int IntN Int32 Int32N Int64 Int64N Uint UintN Uint32 Uint32N Uint64 " +
	"Uint64N Float32 Float64 NormFloat64 ExpFloat64 Perm Shuffle"

func parse(path string) (*source, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	original := strings.TrimPrefix(string(text), "\ufeff")
	files := token.NewFileSet()
	syntax, err := parser.ParseFile(files, path, original, parser.ParseComments)
	if err != nil {
		return nil, err
	}
	return &source{path: path, original: original, positions: files.File(syntax.Pos()), syntax: syntax}, nil
}

func (f *source) offset(position token.Pos) int {
	return f.positions.Offset(position)
}

func (f *source) replace(start, end token.Pos, text string) {
	f.edits = append(f.edits, edit{f.offset(start), f.offset(end), text})
}

func (f *source) insert(position token.Pos, text string) {
	f.replace(position, position, text)
}

// text returns the edited file.
func (f *source) text(lab goPackage) string {
	var text strings.Builder
	f.insert(f.syntax.Name.End(), fmt.Sprintf("; import huntsim %q", lab.Module.Path+"/huntsim"))
	if lab.lacksGenerics() {
		// This is the last version with one variable for all iterations of a loop, as in the lab.
		text.WriteString("//go:build go1.21\n\n")
		for _, group := range f.syntax.Comments {
			for _, comment := range group.List {
				if strings.HasPrefix(comment.Text, "//go:build") {
					f.replace(comment.Pos(), comment.End(), "")
				}
			}
		}
	}
	fmt.Fprintf(&text, "//line %s:1\n", f.path)
	slices.SortStableFunc(f.edits, func(a, b edit) int { return cmp.Compare(a.start, b.start) })
	done := 0
	for _, edit := range f.edits {
		text.WriteString(f.original[done:max(done, edit.start)] + edit.text)
		done = max(done, edit.end)
	}
	return text.String() + f.original[done:] + "\nvar _ = huntsim.Current\n" + strings.Join(f.uses, "\n")
}

// divertCall edits ClientEnd.Call, and reports whether the file has it.
func (f *source) divertCall() bool {
	for _, declaration := range f.syntax.Decls {
		method, ok := declaration.(*ast.FuncDecl)
		if !ok || method.Recv == nil || method.Name.Name != "Call" {
			continue
		}
		var names []string
		for _, field := range slices.Concat(method.Recv.List, method.Type.Params.List) {
			for _, name := range field.Names {
				names = append(names, name.Name)
			}
		}
		f.insert(method.Body.Lbrace+1, "return huntsim.Call("+strings.Join(names, ", ")+");")
		return true
	}
	return false
}

// simulate edits a file of the lab. Channels stay real, so each operation that can block on one is
// followed by a call that waits for the goroutine's turn.
func (f *source) simulate() {
	f.imports = map[string]string{}
	for _, spec := range f.syntax.Imports {
		imported, _ := strconv.Unquote(spec.Path.Value)
		name := strings.TrimPrefix(path.Base(strings.TrimSuffix(imported, "/v2")), "go-")
		if name == "tester1" {
			name = "tester"
		}
		if spec.Name != nil {
			name = spec.Name.Name
		}
		f.imports[name] = imported
	}
	// What closes a node is added after all edits within it, which may be at the same place.
	var parents []ast.Node
	var closers []func()
	ast.Inspect(f.syntax, func(node ast.Node) bool {
		if node == nil {
			if closer := closers[len(closers)-1]; closer != nil {
				closer()
			}
			parents, closers = parents[:len(parents)-1], closers[:len(closers)-1]
			return true
		}
		closers = append(closers, f.edit(node, parents))
		parents = append(parents, node)
		return true
	})
}

const resume, wrote = "huntTask.Resume()", "huntTask.Wrote()"

// edit makes the edits that open a node, and returns a function that makes the rest, or nil.
func (f *source) edit(node ast.Node, parents []ast.Node) func() {
	after := func(node ast.Node, text string) func() {
		return func() { f.insert(node.End(), text) }
	}
	switch node := node.(type) {
	case *ast.FuncDecl:
		// It may wait for its goroutine, which cannot run before the simulation does.
		if node.Name.Name == "init" && node.Recv == nil && hasGoStatement(node) {
			f.insert(node.Body.Lbrace+1, "huntsim.Postpone(func() {")
			return func() { f.insert(node.Body.Rbrace, "})") }
		}
	case *ast.CallExpr:
		if mayMakeChannel(node) {
			f.insert(node.Pos(), "huntsim.Made(")
			return after(node, ")")
		}
	case *ast.BlockStmt:
		switch parent := parents[len(parents)-1].(type) {
		case *ast.FuncDecl, *ast.FuncLit:
			f.insert(node.Lbrace+1, "huntTask := huntsim.Current(); _ = huntTask;")
		case *ast.ForStmt:
			f.insert(node.Lbrace+1, fmt.Sprintf("huntTask.Loop(%t);", parent.Post == nil))
		case *ast.RangeStmt:
			f.insert(node.Lbrace+1, "huntTask.Loop("+f.rangesOverChannel(parent)+");")
		}
	case *ast.AssignStmt:
		if isInList(node, parents) && slices.ContainsFunc(node.Lhs, mayBeField) {
			return after(node, ";"+wrote)
		}
	case *ast.IncDecStmt:
		if isInList(node, parents) && mayBeField(node.X) {
			return after(node, ";"+wrote)
		}
	case *ast.RangeStmt:
		return after(node, ";"+resume)
	case *ast.SendStmt:
		if isInList(node, parents) {
			f.insert(node.Pos(), "huntTask.Dawdle(); huntsim.To(")
			f.insert(node.Arrow, ", false)")
			return after(node, ";"+resume+";"+wrote)
		} else if _, isCase := parents[len(parents)-1].(*ast.CommClause); isCase {
			f.insert(node.Pos(), "huntsim.To(")
			f.insert(node.Arrow, ", true)")
		}
	case *ast.CommClause:
		f.insert(node.Colon+1, "huntTask.Selected();")
	case *ast.UnaryExpr:
		if node.Op == token.ARROW {
			return f.editReceive(node, parents)
		}
	case *ast.DeferStmt:
		return f.skipAnnotation(node, node.Call)
	case *ast.GoStmt:
		if closer := f.skipAnnotation(node, node.Call); closer != nil {
			return closer
		}
		// `defer` takes the same calls as `go`, and also evaluates their arguments at once.
		f.replace(node.Go, node.Go+2, "huntsim.Go(func(huntBegin func()) { defer ")
		return after(node, "; huntBegin() })")
	case *ast.ExprStmt:
		return f.editCall(node, parents)
	case *ast.SelectorExpr:
		f.editName(node)
	}
	return nil
}

func hasGoStatement(root ast.Node) bool {
	for node := range ast.Preorder(root) {
		if _, ok := node.(*ast.GoStmt); ok {
			return true
		}
	}
	return false
}

func mayMakeChannel(call *ast.CallExpr) bool {
	name, ok := call.Fun.(*ast.Ident)
	if !ok || name.Name != "make" || name.Obj != nil || len(call.Args) == 0 {
		return false
	}
	switch call.Args[0].(type) {
	case *ast.ArrayType, *ast.MapType:
		return false
	}
	return true
}

func mayBeField(target ast.Expr) bool {
	_, isVariable := target.(*ast.Ident)
	return !isVariable
}

var plainName = regexp.MustCompile(`^[\pL_][\pL\d_.]*$`)

// rangesOverChannel returns an expression that tells, since the types are not known here. It
// repeats the loop's operand, so that must be a name which the loop does not hide.
func (f *source) rangesOverChannel(loop *ast.RangeStmt) string {
	operand := f.original[f.offset(loop.X.Pos()):f.offset(loop.X.End())]
	variable, hasVariable := loop.Key.(*ast.Ident)
	if loop.Value != nil || !hasVariable || !plainName.MatchString(operand) ||
		strings.Split(operand, ".")[0] == variable.Name {
		return "false"
	}
	return "huntsim.IsChannel(" + operand + ")"
}

// isInList reports whether another statement may follow this one, unlike in the header of an `if`.
func isInList(statement ast.Stmt, parents []ast.Node) bool {
	switch parent := parents[len(parents)-1].(type) {
	case *ast.BlockStmt, *ast.CaseClause, *ast.LabeledStmt:
		return true
	case *ast.CommClause:
		return parent.Comm != statement
	}
	return false
}

func (f *source) editReceive(receive *ast.UnaryExpr, parents []ast.Node) func() {
	closer := func() { f.insert(receive.End(), ")") }
	for _, isParenthesis := parents[len(parents)-1].(*ast.ParenExpr); isParenthesis; {
		parents = parents[:len(parents)-1]
		_, isParenthesis = parents[len(parents)-1].(*ast.ParenExpr)
	}
	parent := parents[len(parents)-1]
	if clause, ok := parents[len(parents)-2].(*ast.CommClause); ok && clause.Comm == parent {
		isEarlierSend := func(other ast.Stmt) bool {
			_, isSend := other.(*ast.CommClause).Comm.(*ast.SendStmt)
			return isSend && other.Pos() < clause.Pos()
		}
		// A value that has been polled would be lost if the select chose that send instead.
		if slices.ContainsFunc(parents[len(parents)-3].(*ast.BlockStmt).List, isEarlierSend) {
			return nil
		}
		f.insert(receive.OpPos+2, "huntsim.Poll(")
		return closer
	}
	function := "Receive"
	switch parent := parent.(type) {
	case *ast.AssignStmt:
		if len(parent.Lhs) == 2 && len(parent.Rhs) == 1 {
			function = "ReceiveOK"
		}
	case *ast.ValueSpec:
		if len(parent.Names) == 2 && len(parent.Values) == 1 {
			function = "ReceiveOK"
		}
	}
	f.replace(receive.OpPos, receive.OpPos+2, " huntsim."+function+"(")
	return closer
}

var atomicWrite = regexp.MustCompile(`^(Store|Add|Swap|CompareAndSwap)(U?[iI]nt(32|64)|Pointer)?$`)

func (f *source) editCall(statement *ast.ExprStmt, parents []ast.Node) func() {
	call, ok := statement.X.(*ast.CallExpr)
	if !ok || !isInList(statement, parents) {
		return nil
	}
	method, ok := call.Fun.(*ast.SelectorExpr)
	if ok && hasWord("Save SaveRaftState SaveStateAndSnapshot", method.Sel.Name) {
		return func() { f.insert(statement.End(), ";huntTask.Saved()") }
	}
	if ok && atomicWrite.MatchString(method.Sel.Name) {
		return func() { f.insert(statement.End(), ";"+wrote) }
	}
	return f.skipAnnotation(statement, call)
}

// skipAnnotation disables a statement that annotates, because the course's tester does not run.
func (f *source) skipAnnotation(statement ast.Stmt, call *ast.CallExpr) func() {
	function, ok := call.Fun.(*ast.SelectorExpr)
	if !ok || path.Base(f.packageOf(function)) != "tester1" || !strings.Contains(function.Sel.Name, "Annotat") {
		return nil
	}
	f.insert(statement.Pos(), "if false {")
	return func() { f.insert(statement.End(), "}") }
}

// packageOf returns the path of the package that qualifies a name, or "".
func (f *source) packageOf(name *ast.SelectorExpr) string {
	// The parser resolves the variables that hide a package.
	if qualifier, ok := name.X.(*ast.Ident); ok && qualifier.Obj == nil {
		return f.imports[qualifier.Name]
	}
	return ""
}

func (f *source) editName(name *ast.SelectorExpr) {
	imported := f.packageOf(name)
	if imported == "" {
		return
	}
	qualifier, member := name.X.(*ast.Ident).Name, name.Sel.Name
	replacement, use := "huntsim", "var _ = "+qualifier+"."+member
	switch {
	case hasWord(simulatedTypes[imported], member):
		use = "var _ *" + qualifier + "." + member
	case hasWord(simulatedFunctions[imported], member):
		switch imported {
		case "context":
			// The package time has an AfterFunc too.
			replacement = "huntsim.Context"
		case "sync":
			// A generic function is no value.
			use = "var _ " + qualifier + ".Locker"
		}
	case imported == "math/rand/v2" && member == "N":
		use = "var _ = " + qualifier + ".Int"
	case imported == "math/rand/v2" && hasWord(randomFunctions, member):
		replacement = "huntsim.Random"
	default:
		return
	}
	f.replace(name.X.Pos(), name.X.End(), replacement)
	f.uses = append(f.uses, use)
}

func hasWord(words, word string) bool {
	return slices.Contains(strings.Fields(words), word)
}
