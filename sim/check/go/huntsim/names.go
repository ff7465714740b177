//go:build go1.25

package huntsim

// Finds the variables of Figure 2 among the lab's fields, by their types and names.

import (
	"path"
	"reflect"
	"regexp"
	"slices"
	"strings"
)

// spellings has the usual names of each variable, in lower case and without underscores. Of several
// patterns, the first that fits any field decides.
var spellings = map[string][]string{
	"currentTerm": {`cur(r|rent)?term`, `(my)?term(id|num|number)?`, `(cur(r|rent)?)?(epoch|view)`},
	"votedFor":    {`voted?(for|to)(id)?`, `(my)?voted?`, `.*voted?for.*`},
	"role":        {`role|state|status`, `.*(role|state|status|identity|mode)`, leaderFlag, leaderID},
	"commitIndex": {`commit(t?ed)?(index|idx|id)`, `(last)?commit(t?ed)?(log)?(index|idx|length)?`},
	"log":         {`logs?|(log)?entries`, `(log|entry)?terms`, `.*(log|entr).*`, `.*`},
	"commands":    {`.*(command|cmd).*`, `.*`},
	"matchIndex":  {`match(ed)?(index|idx|indexes|indices|indexs)?`},
	"nextIndex":   {`next(index|idx|indexes|indices|indexs)?`},
	"lock":        {`mu`, `.*`},

	"entryTerm":    {`term`, `.*term.*`, `epoch|view`},
	"entryCommand": {`command|cmd`, `.*`},

	"term":              {`term`, `(cur(r|rent)?|leaders?|candidates?|followers?|reply|my)term`, `epoch|view`},
	"lastLogIndex":      {`.*last.*(index|idx)`},
	"lastLogTerm":       {`.*last.*(term|epoch)`},
	"prevLogIndex":      {`.*pre.*(index|idx)`},
	"prevLogTerm":       {`.*pre.*(term|epoch)`},
	"entries":           {`entries|logs?`, `.*(entr|log|terms).*`},
	"leaderCommit":      {`leadercommit.*`, `.*commit.*`},
	"lastIncludedIndex": {`.*(last|snap|incl|base).*(index|idx)`, `index`},
	"lastIncludedTerm":  {`.*(last|snap|incl|base).*(term|epoch)`},
	"voteGranted":       {`.*grant.*`, `.*`},
	"success":           {`succe.*|ok|accept(ed)?`, `.*`},
	"preVote":           {`(is)?prevote`},

	// The probe finds these two by what Snapshot does to them.
	"snapshotIndex": {`.*(incl|snap|base|offset|first|start).*`, `.*`},
	"snapshotTerm":  {`.*(term|epoch).*`},
}

// A lab without a field for its role has a flag, or compares the leader's ID with its own.
const (
	leaderFlag = `(is|am)leader`
	leaderID   = `(cur(r|rent)?)?leader(id|idx|index)?`
)

// otherNames can be given with --name too, but stand for constants and methods.
var otherNames = []string{"follower", "candidate", "leader", "RequestVote", "AppendEntries", "InstallSnapshot"}

// A field is the way from a struct to one of its values, through nested structs and pointers.
type field struct {
	Path    string
	Indexes []int
	kind    reflect.Type
}

// in returns the field's value, or the zero Value if it is missing or behind a nil pointer.
func (f *field) in(owner reflect.Value) reflect.Value {
	if f == nil {
		return reflect.Value{}
	}
	for _, index := range f.Indexes {
		// gob also follows a pointer to a pointer.
		for owner.Kind() == reflect.Pointer {
			owner = owner.Elem()
		}
		if !owner.IsValid() {
			break
		}
		owner = owner.Field(index)
	}
	return reflect.Indirect(owner)
}

// number reads an integer, or returns `otherwise` if there is none.
func number(value reflect.Value, otherwise int) int {
	switch {
	case value.Kind() == reflect.Interface:
		return number(value.Elem(), otherwise)
	case value.CanInt():
		return int(value.Int())
	case value.CanUint():
		return int(value.Uint())
	}
	return otherwise
}

func pointee(kind reflect.Type) reflect.Type {
	if kind.Kind() == reflect.Pointer {
		return kind.Elem()
	}
	return kind
}

var simulatorPackage = reflect.TypeFor[Task]().PkgPath()

// fieldsOf lists the fields of a struct, and those of the lab's structs within it.
func fieldsOf(owner reflect.Type) (fields []*field) {
	var visit func(parent *field, outer []reflect.Type)
	visit = func(parent *field, outer []reflect.Type) {
		for index := range parent.kind.NumField() {
			member := parent.kind.Field(index)
			child := &field{prefixed(parent.Path+".", member.Name), append(slices.Clone(parent.Indexes), index), pointee(member.Type)}
			child.Path = strings.TrimPrefix(child.Path, ".")
			from := child.kind.PkgPath()
			switch {
			case child.kind.Kind() != reflect.Struct || from == simulatorPackage:
				fields = append(fields, child)
			case from == "sync/atomic":
				if value, ok := child.kind.FieldByName("v"); ok {
					fields = append(fields, &field{child.Path, append(child.Indexes, value.Index...), value.Type})
				}
			case (from == "" || strings.HasPrefix(from, path.Dir(simulatorPackage))) &&
				(!isCourseType(child.kind) || isWrappedCommand(outer[0], child.kind)) &&
				len(outer) < 3 && !slices.Contains(outer, child.kind):
				visit(child, append(slices.Clone(outer), child.kind))
			}
		}
	}
	if owner = pointee(owner); owner.Kind() == reflect.Struct {
		visit(&field{kind: owner}, []reflect.Type{owner})
	}
	return fields
}

func isNumber(kind reflect.Type) bool {
	return kind.Kind() >= reflect.Int && kind.Kind() <= reflect.Uint64
}

func isBool(kind reflect.Type) bool {
	return kind.Kind() == reflect.Bool
}

func isCommand(kind reflect.Type) bool {
	return kind.Kind() == reflect.Interface
}

func isSliceOf(isElement func(reflect.Type) bool) func(reflect.Type) bool {
	return func(kind reflect.Type) bool {
		return kind.Kind() == reflect.Slice && kind.Elem().Kind() != reflect.Uint8 && isElement(pointee(kind.Elem()))
	}
}

// isCourseType recognizes the structs of the course and of the kit.
func isCourseType(kind reflect.Type) bool {
	return slices.Contains([]string{"Persister", "ApplyMsg", "ClientEnd", "TracedPeer", "tracer"}, kind.Name())
}

// isWrappedCommand recognizes an ApplyMsg that a log entry has in place of its command.
func isWrappedCommand(owner, member reflect.Type) bool {
	_, isRaft := reflect.PointerTo(owner).MethodByName("GetState")
	return member.Name() == "ApplyMsg" && !isRaft
}

// isEntry recognizes a log entry by its command.
func isEntry(kind reflect.Type) bool {
	hasCommand := slices.ContainsFunc(fieldsOf(kind), func(it *field) bool { return isCommand(it.kind) })
	return hasCommand && !isCourseType(kind)
}

func only(fields []*field, fits func(reflect.Type) bool) []*field {
	return slices.DeleteFunc(slices.Clone(fields), func(it *field) bool { return !fits(it.kind) })
}

func (f *field) name() string {
	return f.Path[strings.LastIndex(f.Path, ".")+1:]
}

var patterns = map[string]*regexp.Regexp{}

func (f *field) isSpelled(spelling string) bool {
	if patterns[spelling] == nil {
		patterns[spelling] = regexp.MustCompile("^(" + spelling + ")$")
	}
	return patterns[spelling].MatchString(plain(f.name()))
}

// plain leaves out the case and the punctuation of a name.
func plain(name string) string {
	return strings.NewReplacer("_", "", "-", "").Replace(strings.ToLower(name))
}

// find returns the field that stands for a variable, or nil if none or several could.
func find(variable string, fields []*field) *field {
	given := world.settings.Names[variable]
	if slices.Contains(given, "none") {
		return nil
	}
	for _, candidate := range fields {
		if slices.Contains(given, candidate.Path) || slices.Contains(given, candidate.name()) {
			return candidate
		}
	}
	for _, spelling := range spellings[variable] {
		var fitting []*field
		for _, candidate := range fields {
			if candidate.isSpelled(spelling) {
				fitting = append(fitting, candidate)
			}
		}
		// A field of the struct itself goes before those of the structs within it.
		depth := func(it *field) int { return strings.Count(it.Path, ".") }
		slices.SortStableFunc(fitting, func(a, b *field) int { return depth(a) - depth(b) })
		if len(fitting) == 1 || (len(fitting) > 1 && depth(fitting[0]) < depth(fitting[1])) {
			return fitting[0]
		} else if len(fitting) > 1 {
			return nil
		}
	}
	return nil
}

// A questionnaire collects all that the student has to name, so that one message can ask for it.
type questionnaire []string

// need is like find, for a variable without which the trace would be wrong.
func (q *questionnaire) need(variable, owner string, fields []*field) *field {
	found := find(variable, fields)
	mayLack := slices.Contains([]string{"votedFor", "commitIndex", "log"}, variable)
	if found == nil && !(mayLack && slices.Contains(world.settings.Names[variable], "none")) {
		var paths []string
		for _, candidate := range fields {
			if candidate.Path != "me" && candidate.Path != "dead" {
				paths = append(paths, candidate.Path)
			}
		}
		advice := "; no field has a fitting type"
		if len(paths) > 0 {
			advice = ", one of: " + strings.Join(paths, ", ")
		}
		if mayLack {
			advice += "; or `none`, to check less"
		}
		q.ask("--name " + variable + "=FIELD  for a field of " + owner + advice)
	}
	return found
}

func (q *questionnaire) ask(question string) {
	if !slices.Contains(*q, question) {
		*q = append(*q, question)
	}
}

func (q questionnaire) refuseIfOpen() {
	if len(q) > 0 {
		refuse("cannot tell which name stands for what in Figure 2; add these to the command:\nhunt error:   %s",
			strings.Join(q, "\nhunt error:   "))
	}
}

// checkNames refuses an argument of --name that would have no effect.
func checkNames(raft reflect.Type) {
	known := map[string]bool{"none": true}
	var learn func(kind reflect.Type, depth int)
	learn = func(kind reflect.Type, depth int) {
		for _, member := range fieldsOf(kind) {
			known[member.Path], known[member.name()] = true, true
			if member.kind.Kind() == reflect.Slice && depth == 0 {
				learn(member.kind.Elem(), 1)
			}
		}
	}
	learn(raft, 0)
	for _, method := range handlersOf(raft) {
		known[method.Name] = true
		learn(method.Type.In(1), 0)
		learn(method.Type.In(2), 0)
	}
	variables := slices.Clone(otherNames)
	for variable := range spellings {
		variables = append(variables, variable)
	}
	slices.Sort(variables)
	for variable, names := range world.settings.Names {
		if !slices.Contains(variables, variable) {
			refuse("expected one of these before `=` in --name, not '%s': %s", variable, strings.Join(variables, ", "))
		}
		for _, name := range names {
			// A role may also be given by its value, which findRoles checks.
			if !known[name] && !slices.Contains(roleNames, variable) {
				refuse("the lab has no field or handler '%s'; correct --name %s=%s", name, variable, name)
			}
		}
	}
}
