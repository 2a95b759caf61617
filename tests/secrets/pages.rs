//! The manual's examples that handle a secret, as printed.

use std::fs;

use testkit::repository;

#[test]
fn pages_show_the_code_that_runs() {
    for (page, code) in [
        ("options.md", include_str!("printed/settings.rs")),
        ("stores.md", include_str!("printed/token.rs")),
    ] {
        let text = fs::read_to_string(repository().join("runtime/docs").join(page)).unwrap();
        assert!(text.contains(&format!("\n{code}```")), "{page}");
    }
}

#[allow(dead_code)]
mod settings {
    include!("printed/settings.rs");

    #[test]
    fn mistake_in_the_file_is_named_without_the_url() {
        main();
        let url = "url = 'redis://:sesame@db'";
        for (file, cause) in [
            (format!("{url}\nwait = 'soon'"), "wait"),
            (format!("{url}\nwiat = '1s'"), "unknown field `wiat`"),
            (format!("{url}\nnamespace = shop"), "quoted"),
            (url.trim_end_matches('\'').to_owned(), "expected `'`"),
        ] {
            let error = from_file(&file).unwrap_err();
            let shown = format!("{error} {error:?}");
            assert!(shown.contains(cause) && !shown.contains("sesame"), "{shown}");
        }
    }
}

#[allow(dead_code)]
mod token {
    include!("printed/token.rs");

    /// Stands in for the file, whose path only root may write.
    mod std {
        pub(super) use ::std::io;

        pub(super) mod fs {
            pub(crate) fn read_to_string(_: &str) -> super::io::Result<String> {
                Ok("sesame\r\n".to_owned())
            }
        }
    }

    #[tokio::test]
    async fn line_end_of_the_file_is_no_part_of_the_token() {
        assert_eq!(new_token().await.unwrap(), "sesame");
    }
}
