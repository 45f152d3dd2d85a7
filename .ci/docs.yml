# Zensical's settings. docs.py adds the menu, from docs/index.md.
site_name: gossip-agent
docs_dir: pages
strict: true
validation: false # docs.py checks the links
theme:
  font: false # it would come from Google
  features: [navigation.footer, content.code.copy]
extra_css: [wide.css]
extra:
  # Written by docs.py. Unless a polyfill has this name, the plugin `offline` loads one from a CDN.
  polyfills: [iframe-worker.js]
markdown_extensions:
  - tables
  - pymdownx.escapeall # as on GitHub, \$ is a dollar sign
  - pymdownx.highlight: {pygments_lang_class: true} # the style tells commands from output by it
  - pymdownx.superfences
  - toc: {permalink: true}
plugins:
  - search
  - offline
  - mkdocstrings:
      handlers:
        python:
          paths: [!ENV SOURCE]
          options:
            heading_level: 1
            show_root_heading: true
            show_root_full_path: false
            show_if_no_docstring: true # such as the values of an enum
            show_source: false
            inherited_members: true
            merge_init_into_class: true
            separate_signature: true
            show_signature_annotations: true
            signature_crossrefs: true
            docstring_section_style: list
            group_by_category: false # one alphabet for methods and attributes
            filters: ["!^_", "!^internals$"]
