// What the scripts use of mdBook and Mermaid.
type Section = { title: string; body: string; breadcrumbs: string };
type Hit = { ref: string; doc: Section; score: number };
interface SearchIndex {
  documentStore: { docs: Record<string, Section> };
  search(this: SearchIndex, query: string, options: object): Hit[];
}
declare const elasticlunr: { Index: { prototype: SearchIndex } };
declare const path_to_root: string;
declare const mermaid: {
  initialize(options: object): void;
  render(id: string, text: string): Promise<{ svg: string }>;
};
