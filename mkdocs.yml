# The site that `make docs` builds. Its navigation is made from docs/README.md, by docs/hooks.py.
site_name: dynamokv
site_description: A replicated key-value store inside your Python processes, with no server to run
site_dir: build/site
use_directory_urls: false
hooks: [docs/hooks.py]
extra_css: [docs/site.css]
exclude_docs: |
  *.py
  __pycache__/
  templates/
not_in_nav: docs/internals/adr/0000-template.md

strict: true
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false # the reader's own: the site loads nothing from other hosts
  icon:
    logo: material/hexagon-multiple-outline
  features:
    - content.code.copy
    - navigation.footer
    - navigation.tabs
    - navigation.tabs.sticky
    - search.highlight
    - toc.follow
    - toc.integrate # leaves room for 100 columns of code
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: { icon: material/weather-night, name: Use dark colours }
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: { icon: material/weather-sunny, name: Use light colours }

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      # The anchors that GitHub gives to the same headings.
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } }

plugins:
  - search:
      # Also split at dots and underscores, so that "incr" finds AtomicBucket.incr.
      separator: '[\s\-,:!=\[\]()"`/._]+'
  - mkdocstrings:
      custom_templates: docs/templates
      handlers:
        python:
          paths: [.]
          options:
            docstring_options:
              # One line may describe several arguments, and a result has no name.
              warn_unknown_params: false
              warn_missing_types: false
              returns_named_value: false
              returns_multiple_items: false
            docstring_section_style: list
            filters: ["!^_"]
            inherited_members: true
            members_order: alphabetical
            merge_init_into_class: true
            separate_signature: true
            line_length: 80
            show_overloads: false
            show_root_heading: true
            show_root_members_full_path: true
            show_signature_annotations: true
            show_source: false
            show_symbol_type_heading: true
            signature_crossrefs: true
