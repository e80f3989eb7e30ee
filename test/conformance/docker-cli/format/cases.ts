/** Command lines with `--format` for which both clients must print the same text. */

/** The fields that docker's documentation names for the templates of each list. */
const listFields: Readonly<Record<string, string>> = {
  'node ls': 'ID Self Hostname Status Availability ManagerStatus TLSStatus EngineVersion',
  'service ls': 'ID Name Mode Replicas Image Ports',
  'stack ls': 'Name Services Orchestrator Namespace',
  'secret ls': 'ID Name CreatedAt UpdatedAt Labels Driver',
  'config ls': 'ID Name CreatedAt UpdatedAt Labels',
  'network ls': 'ID Name Driver Scope IPv4 IPv6 Internal Labels CreatedAt',
  'service ps web pinned': 'ID Name Image Node DesiredState CurrentState Error Ports',
  'node ps self': 'ID Name Image Node DesiredState CurrentState Error Ports',
  'stack ps app': 'ID Name Image Node DesiredState CurrentState Error Ports',
  'stack services app': 'ID Name Mode Replicas Image Ports',
};

/** Docker's documentation names these fields, but no client since version 20 has them. */
export const removedFields = ['stack ls {{.Orchestrator}}', 'stack ls {{.Namespace}}'];

const labelled = ['secret ls', 'config ls', 'network ls'];

/** Joins several templates into one, because docker's client starts slowly. Each output line is prefixed with its template. */
function allOf(templates: readonly string[]): string {
  return templates.map((template) => `${template.replace(/[{}]/g, '')}: ${template}`).join('\n');
}

const lists = Object.entries(listFields).flatMap(([command, names]) => {
  const fields = names
    .split(' ')
    .map((name) => `{{.${name}}}`)
    .filter((field) => !removedFields.includes(`${command} ${field}`));
  const labels = labelled.includes(command) ? ['{{.Label "team"}}', '{{.Label "com.example.my-team"}}'] : [];
  const formats = [
    'table',
    'json',
    allOf([...fields, ...labels]),
    `table ${[...fields, ...labels].join('\\t')}`,
  ];
  return formats.map((format): readonly string[] => [...command.split(' '), '--format', format]);
});

/** Template functions, and the parts of Go's template syntax that are used with `--format`. */
const expressions = [
  '{{json .}}',
  '{{json .Name}}',
  '{{join (split .Image ":") " at "}}',
  '{{split .Image ":"}}',
  '{{upper .Name}}{{lower .Mode}}{{title .Name}}',
  '{{title "node-1 is up_and running, isn\'t it"}}',
  '{{pad .Name 2 3}}|{{pad "" 2 3}}|',
  '{{truncate .Image 3}}|{{truncate .Name 100}}',
  '{{println .Name .Mode}}{{println}}',
  '{{print 1 2 "a" 3 true}}',
  '{{printf "%-10s|%10s|%.3s|%q|%5d|%05d|%.2f|%x|%t|%v" .Name .Name .Name .Name 42 42 1.5 255 true .Mode}}',
  '{{len .Name}}{{index (split .Image ":") 1}}{{slice .Name 1}}',
  '{{if eq .Mode "global"}}everywhere{{else if eq .Mode "replicated"}}{{.Replicas}}{{end}}',
  '{{range $index, $part := split .Image ":"}}{{$index}}={{$part}};{{end}}',
  '{{with .Ports}}ports {{.}}{{else}}none{{end}} {{- "!"}}',
  '{{if and (ne .Name "web") (or (lt 1 2) (not true))}}{{ge 2 2}}{{le 3 2}}{{gt 1 2}}{{end}}',
];
const templates = [
  allOf(expressions),
  '  {{.Name}} \\t {{.Mode}} \\n--  ',
  'table {{upper .Name}}\\t{{json .Mode}}\\t{{truncate .Image 4}}\\t{{pad .Name 2 2}}',
  'table{{.Name}}\\t{{if .Ports}}{{.Ports}}{{else}}-{{end}}\\tend',
  'table {{.Name}}: {{.Mode}}',
  '{{/* nothing */}}',
].map((format): readonly string[] => ['service', 'ls', '--format', format]);

const quiet = [
  'service ps web',
  'stack ps app',
  'node ps self',
  'node ls',
  'secret ls',
  'config ls',
  'stack services app',
].map((command): readonly string[] => [...command.split(' '), '--quiet', '--format', '{{.ID}}']);
const full = ['service ps web', 'node ps self', 'stack ps app', 'network ls'].flatMap((command) =>
  ['table', 'json'].map((format): readonly string[] => [
    ...command.split(' '),
    '--no-trunc',
    '--format',
    format,
  ]),
);
const unresolved = ['service ps web', 'node ps self'].map((command): readonly string[] => [
  ...command.split(' '),
  '--no-resolve',
  '--format',
  '{{.Name}} {{.Node}}',
]);

/** Formats for `inspect`, `info` and `version`, taken from documented examples and from common use. */
const objects: readonly (readonly [command: string, ...formats: string[]])[] = [
  [
    'service inspect web',
    '{{.Spec.Mode.Replicated.Replicas}}',
    '{{.Version}} {{.Version.Index}} {{.Meta}}',
    '{{.Endpoint}} {{.Endpoint.Ports}}',
    '{{range .Endpoint.Ports}}{{.PublishedPort}}:{{.TargetPort}} {{end}}',
    '{{range $name, $value := .Spec.Labels}}{{$name}}={{$value}} {{end}}',
    '{{index .Spec.Labels "com.example.my-team"}}|{{index .Spec.Labels "none"}}|{{.Spec.Labels.none}}',
    '{{if .Spec.Mode.Global}}global{{else}}replicated{{end}}',
    '{{if eq .Spec.UpdateConfig.FailureAction "pause"}}pauses{{end}}',
    '{{printf "%d %s" .Spec.UpdateConfig.Delay .Spec.UpdateConfig.Delay}}',
    '{{json .Spec.Annotations}} {{.Spec.Annotations.Name}}',
    '{{json .Spec.Labels}}',
    '{{with index .Spec.TaskTemplate.ContainerSpec.Secrets 0}}{{.File}} {{.SecretName}} {{.File.Mode}}{{end}}',
  ],
  ['service inspect everywhere', '{{if .Spec.Mode.Global}}global{{end}}', '{{.Spec.Mode.Replicated}}'],
  ['service inspect web everywhere', '{{.Spec.Name}}', 'json'],
  ['service inspect missing', '{{.Spec.Name}}', 'json'],
  [
    'node inspect self',
    '{{ .ManagerStatus.Leader }}',
    '{{.Status}} {{.Description.Platform}}',
    '{{range .Description.Engine.Plugins}}{{.Type}}/{{.Name}} {{end}}',
  ],
  ['secret inspect key', 'json', '{{.Spec.Name}} {{.Spec}}', '{{.CreatedAt}}'],
  ['config inspect settings', 'json', '{{printf "%s" .Spec.Data}}', '{{json .Spec.Data}} {{.Spec.Data}}'],
  ['network inspect inner', '{{.ID}}', '{{(index .IPAM.Config 0).Subnet}}', '{{json .IPAM}}'],
  [
    'info',
    '{{json .Swarm}}',
    '{{.Swarm.NodeID}} {{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}}',
    '{{range .Swarm.RemoteManagers}}{{.NodeID}} {{.Addr}}{{end}}',
    '{{.Swarm.Cluster.ID}} {{.Swarm.Cluster.CreatedAt}} {{.Swarm.Cluster.Spec.CAConfig.NodeCertExpiry}}',
    '{{.Name}} {{.NCPU}} {{.MemTotal}}',
    '{{.ClientInfo.Context}}',
  ],
  [
    'version',
    '{{json .Server}}',
    '{{.Server.Version}} {{.Server.APIVersion}} {{.Server.Os}}',
    '{{.Client.Os}}',
  ],
];

const pretty = [
  'service inspect web everywhere pinned',
  'service inspect batch',
  'node inspect self',
  'secret inspect key',
  'config inspect settings',
].map((command): readonly string[] => [...command.split(' '), '--format', 'pretty']);

export const formatCases: readonly (readonly string[])[] = [
  ...pretty,
  ...removedFields.map((line) => line.replace('{{', '--format {{').split(' ')),
  ...lists,
  ...templates,
  ...quiet,
  ...full,
  ...unresolved,
  ...objects.flatMap(([command, ...formats]) =>
    [
      allOf(formats.filter((format) => format !== 'json')),
      ...formats.filter((format) => format === 'json'),
    ].map((format): readonly string[] => [...command.split(' '), '--format', format]),
  ),
];

/** The kinds whose objects are compared field by field, each with the names of two objects. */
export const inspectedObjects = [
  'service inspect web',
  'service inspect everywhere',
  'service inspect batch',
  'node inspect self',
  'secret inspect key',
  'config inspect settings',
  'network inspect inner',
  'info',
  'version',
] as const;
